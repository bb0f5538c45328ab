"""The alert rules for Prometheus, which `trimast prometheus` and the Helm chart install."""
