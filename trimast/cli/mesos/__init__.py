"""Requests of the command line that use the operator API of Mesos."""
