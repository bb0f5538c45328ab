"""The routes for identities, permissions, secrets and the audit logs."""
