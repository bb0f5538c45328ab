"""The verdicts on a cluster: the diagnosis of `status` and the web UI, and the alert rules."""
