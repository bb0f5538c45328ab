"""The one owner of the state of agents: whether each works, and since when it does not."""
