"""Frameworks in the registry, with their tasks and reservations."""
