"""Authentication and authorization on the agent's HTTP port."""
