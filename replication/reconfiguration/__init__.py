"""Reconfiguration: adds and removes members, and detects stale or damaged disks."""
