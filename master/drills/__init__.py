"""Drills: the leader suffers a fault on purpose, and its successor judges the result."""
