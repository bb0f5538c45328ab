"""Clusters of real processes, and workloads for them."""
