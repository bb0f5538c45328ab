"""Tools for data directories without a running replica: inspection, backup, restore."""
