"""Reads what earlier releases have stored. No other code of a master knows their formats."""
