"""Offline tools for data directories and backups: inspect, back up, restore and recover."""
