"""The Mesos interfaces: v1 scheduler and operator APIs, pre-v1 endpoints, ZooKeeper discovery."""
