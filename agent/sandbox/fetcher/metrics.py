"""The fetcher's metrics."""

from enum import StrEnum

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram


class FetchResult(StrEnum):
    FETCHED = "fetched"
    FAILED = "failed"
    GIVEN_UP = "given_up"


class FetchMetrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        def counter(name: str, description: str) -> Counter:
            return Counter(f"trimast_agent_{name}", description, registry=registry)

        self.results = Counter(
            "trimast_agent_fetches_total",
            "Tasks whose URIs were fetched, failed, or were cancelled.",
            ["result"],
            registry=registry,
        )
        for result in FetchResult:
            self.results.labels(result)
        self.seconds = Histogram(
            "trimast_agent_fetch_seconds",
            "Time to fetch all URIs of a task.",
            buckets=(0.01, 0.05, 0.1, 0.5, 1, 5, 10, 30, 60, 300, 900),
            registry=registry,
        )
        self.bytes = counter("fetch_bytes_total", "Bytes fetched from the network and from files.")
        self.cache_hits = counter("fetch_cache_hits_total", "URIs found in the cache.")
        self.cache_misses = counter("fetch_cache_misses_total", "URIs not found in the cache.")
        self.cache_evictions = counter(
            "fetch_cache_evictions_total", "URIs evicted from the cache to free space."
        )
        self.cache_bytes = Gauge(
            "trimast_agent_fetch_cache_bytes", "Size of the cache.", registry=registry
        )
        self.under_way = Gauge(
            "trimast_agent_fetches_under_way",
            "Tasks whose URIs are being fetched or queued.",
            registry=registry,
        )
