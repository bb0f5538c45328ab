"""Translates the formats of earlier releases at the boundary."""
