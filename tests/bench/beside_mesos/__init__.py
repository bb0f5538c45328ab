"""Launches of a framework with a custom executor, on Trimast and on a real Mesos."""
