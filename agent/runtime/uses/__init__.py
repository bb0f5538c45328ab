"""Forwards the connections of tasks to the services in their `uses`."""
