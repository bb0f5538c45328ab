"""A minimal ZooKeeper server, through which Mesos clients find the leading master."""
