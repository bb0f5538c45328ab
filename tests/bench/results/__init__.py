"""Benchmarks of reading results."""
