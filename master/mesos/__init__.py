"""The Mesos APIs of a master: the v1 scheduler and operator APIs, and the pre-v1 endpoints."""
