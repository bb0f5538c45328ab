"""Raft in one configuration: elections, replication, reads, snapshots."""
