"""Ranges: the runner that starts their members, and what the agent reads from it."""
