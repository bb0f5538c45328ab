"""Manages the sandboxes of tasks, serves their files, and manages persistent volumes."""
