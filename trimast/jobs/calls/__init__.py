"""Calls Python functions on the cluster: `map`, `as_completed` and `results`.

Results are unpickled in the user's process, which runs code that the agents send. They are
therefore read only from the sandboxes of the job that the same call submitted, or that the user
names.
"""
