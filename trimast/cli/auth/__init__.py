"""Access control commands: tokens, permissions, certificates and the audit log."""
