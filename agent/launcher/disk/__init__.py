"""Notices when the disk or a quota was full while tasks ran. `monitor.py` is the entry point."""
