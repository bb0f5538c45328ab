"""The agent's model of its tasks and executors."""
