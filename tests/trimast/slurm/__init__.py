"""The translation of requests for Slurm."""
