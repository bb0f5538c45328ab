"""Read-only views of the cluster's state for listings, events, explanations and discovery."""
