"""Reconfiguration: adds and removes members, and detects stale or damaged disks.

A vote belongs to a disk. A replica with an empty, corrupt or stale disk does not vote until it has
caught up and a new configuration names that disk.
"""
