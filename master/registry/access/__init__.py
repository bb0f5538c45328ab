"""Identities, logins, permissions, secrets and the owners of work."""
