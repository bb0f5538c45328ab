"""The checkpoints of instances; see docs/decisions/0152-checkpoints.md."""
