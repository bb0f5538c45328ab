"""Queries GPU drivers about their devices."""
