"""Gauges whose values only the leader knows."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector


def restrict_to_leader(metric: Metric, *, is_leading: bool) -> Metric:
    """Return the metric, without samples on a follower: a 0 would claim that there is nothing."""
    description = f"{metric.documentation} Only the leader reports it."
    restricted = Metric(metric.name, description, metric.type)
    if is_leading:
        restricted.samples = metric.samples
    return restricted


@dataclass(frozen=True)
class LeaderGauge(Collector):
    """A collector of one gauge, which has a value only while this master leads."""

    name: str
    description: str
    read: Callable[[], float]
    is_leading: Callable[[], bool]

    def collect(self) -> Iterator[Metric]:
        gauge = GaugeMetricFamily(self.name, self.description, value=self.read())
        yield restrict_to_leader(gauge, is_leading=self.is_leading())
