"""The leader's handling of agents: registration, status reports, draining and loss."""
