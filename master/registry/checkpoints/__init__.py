"""The checkpoints of instances; see docs/decisions/0152-checkpoints.md.

The registry chooses the checkpoint of each attempt. The data passes only through agents and stores.
"""
