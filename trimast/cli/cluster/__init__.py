"""Commands that inspect and operate a cluster."""
