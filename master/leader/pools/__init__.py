"""Machines on demand: what to request from pools, and the life of each machine."""
