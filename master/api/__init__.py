"""Trimast's own API for operators and users: gRPC services, HTTP routes and the web UI."""
