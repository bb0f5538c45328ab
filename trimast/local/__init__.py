"""A cluster of real processes on this machine, for trials, drills and tests."""
