"""Registries without a leader, and examples of their commands."""
