"""Turns tasks into processes or containers: isolation, networks, GPUs, exec and health checks."""
