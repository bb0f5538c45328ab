"""The incident drill: an operator repairs a real cluster with the documented commands."""
