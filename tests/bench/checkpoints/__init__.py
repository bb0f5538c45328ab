"""The time that a checkpoint takes to move."""
