"""Exports the gauges of a master that has no peers."""

from prometheus_client import CollectorRegistry

from trimast.master.leader.state import LeaderState
from trimast.master.metrics.gauges import StateCollector
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.state import RegistryState
from trimast.replication.replicated_log import LogStatus


def export_gauges(registry: RegistryState, leader: LeaderState | None = None) -> CollectorRegistry:
    collector = StateCollector(
        clock_ms=lambda: ClusterMs(0),
        log_status=lambda: LogStatus("m1", "m1", True, 1, 1, 1, 1, 1, 1),
        peers=list,
        registry=registry,
        leader=lambda: leader,
    )
    metrics = CollectorRegistry()
    metrics.register(collector)
    return metrics
