"""Translates requests that were written for Slurm; see docs/guides/migrating-from-slurm.md."""
