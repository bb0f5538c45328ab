"""Replicated logs: in memory, simulated, and on real files and sockets."""
