"""The settings and types with which `make web-lint` checks the scripts of the web UI."""
