"""The cores of a master, with a log that commits at once."""
