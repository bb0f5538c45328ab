"""Checks the promises of the HTTP API on real masters, under two faults at once."""
