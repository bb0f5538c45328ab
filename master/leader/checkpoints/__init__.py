"""Tells agents where checkpoints are, and moves them off agents that leave."""
