"""Keeps services available: rolling updates, surges, replacements and autoscaling."""
