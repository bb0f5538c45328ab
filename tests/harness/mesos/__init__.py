"""Messages of Mesos and ZooKeeper, and fakes for the proxy."""
