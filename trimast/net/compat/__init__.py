"""Adapters for the addresses and the masters of release 1.0, whose users needed gRPC."""
