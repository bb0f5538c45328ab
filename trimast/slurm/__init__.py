"""Translates requests that were written for Slurm; see docs/migrating-from-slurm.md."""
