"""The agent's HTTP endpoints for Mesos clients: the v1 operator API and the legacy endpoints."""
