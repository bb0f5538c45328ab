"""Access control commands: tokens, permissions and the audit log."""
