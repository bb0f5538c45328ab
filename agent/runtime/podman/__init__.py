"""Runs tasks in container images with podman."""
