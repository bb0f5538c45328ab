"""The same probe runs in the environment of a project, and in a job."""
