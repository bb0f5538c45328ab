"""Adapters for agents of release 1.0."""
