"""Access control state: the certificate authority, identities, tokens and permissions."""
