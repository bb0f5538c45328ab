"""The rollouts, surges, readiness and routes of services."""
