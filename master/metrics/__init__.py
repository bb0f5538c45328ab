"""The metrics of a master: Prometheus counters, gauges and latencies, and counts per framework."""
