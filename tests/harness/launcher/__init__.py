"""Real launchers, and their cgroups."""
