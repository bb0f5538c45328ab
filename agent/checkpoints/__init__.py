"""Takes, keeps, serves and restores the checkpoints of jobs; see docs/guides/checkpoints.md."""
