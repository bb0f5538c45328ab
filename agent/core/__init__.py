"""The agent's deterministic core: decides when tasks start, stop and report."""
