"""The OpenAPI 3.1 description of the master's HTTP API."""
