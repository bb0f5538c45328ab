"""Views of agents: whether they work, and which machines have their addresses."""
