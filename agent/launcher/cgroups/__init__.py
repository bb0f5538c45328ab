"""Limits tasks and kills their processes, with cgroup v2, cgroup v1, or neither."""
