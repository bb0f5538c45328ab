"""Executors: programs of frameworks that run tasks and use the executor API of Mesos."""
