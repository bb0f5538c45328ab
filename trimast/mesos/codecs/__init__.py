"""Converts between model values and the protobuf messages of Mesos."""
