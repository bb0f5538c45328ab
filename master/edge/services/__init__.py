"""Service discovery for load balancers, monitoring and clients."""
