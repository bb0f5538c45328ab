"""Accounts for the disk space of each user, and stops those who exceed their share."""
