"""Benchmarks with a deep queue of separate jobs."""
