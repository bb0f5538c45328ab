"""The job scheduler. docs/scheduling.md explains its design."""
