"""Commands for the local cluster: up, down, the demo and drills."""
