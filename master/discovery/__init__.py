"""Service discovery: the addresses of service instances over HTTP and DNS."""
