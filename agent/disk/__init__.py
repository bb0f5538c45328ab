"""Keeps room on the disk of the work directory; see "Disk space" in docs/reference/agents.md."""
