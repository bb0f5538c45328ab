"""Runs every suite before a release, and keeps the results: `make release-check`."""
