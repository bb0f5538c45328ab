"""Formats that agents and their launchers share: journal frames and JSON values."""
