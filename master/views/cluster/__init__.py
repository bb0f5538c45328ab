"""Views of agents, pools, roles, usage and failovers."""
