"""Identities, certificates, permissions and access logs, shared by all processes."""
