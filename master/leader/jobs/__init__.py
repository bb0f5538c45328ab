"""The job scheduler: queues jobs, places their instances, and restarts or stops them."""
