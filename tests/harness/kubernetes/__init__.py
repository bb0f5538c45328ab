"""A real Kubernetes with three nodes on one machine, and releases of the chart in it."""
