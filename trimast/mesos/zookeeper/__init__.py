"""Tells clients of ZooKeeper where to find a master of Mesos."""
