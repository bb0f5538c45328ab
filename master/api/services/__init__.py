"""The routes for the versions and the addresses of services."""
