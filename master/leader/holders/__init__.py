"""Keeps results and checkpoints on two agents."""
