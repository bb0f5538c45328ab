"""The leader's memory of rollouts and of the load of services."""
