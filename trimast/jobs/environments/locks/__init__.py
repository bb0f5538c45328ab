"""Turns the lock file of each tool into the data of a pylock.toml (PEP 751). See `reader`."""
