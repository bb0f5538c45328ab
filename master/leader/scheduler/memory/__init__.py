"""The parts of the scheduler's memory, each with its own invariants.

No part sees the leader's state or proposes a command. Nothing here is stored: a new leader rebuilds
what it needs from the registry.
"""
