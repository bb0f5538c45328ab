"""The routes, services and data directories of a master, in the test's process."""
