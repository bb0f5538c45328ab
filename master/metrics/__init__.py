"""Prometheus metrics of a master."""
