"""The HTTP API of Apache Mesos, as far as masters and agents share it."""
