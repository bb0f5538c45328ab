"""The local proxy for Mesos frameworks, including those that use the native libmesos driver."""
