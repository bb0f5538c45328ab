"""The Python environments of jobs, and the caches of users in which they are kept."""
