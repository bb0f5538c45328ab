"""Connects the parts of an agent. `agent.py` assembles the others in order."""
