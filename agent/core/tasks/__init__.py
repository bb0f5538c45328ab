"""Tasks of this agent: from the order to run one to the exit of its process."""
