"""Commands for the local cluster: up, down and the demo."""
