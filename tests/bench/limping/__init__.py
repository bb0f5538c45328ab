"""Masters that hang or are slow, beside etcd."""
