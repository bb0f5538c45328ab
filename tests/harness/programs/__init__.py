"""Real programs with which Trimast works, such as browsers, podman and Slurm."""
