"""The Mesos v1 HTTP API's messages: one directory for each of its packages."""
