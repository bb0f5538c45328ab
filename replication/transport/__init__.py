"""Sessions between replicas: messages, their wire format, TLS."""
