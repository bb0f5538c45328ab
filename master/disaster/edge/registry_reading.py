"""Reads the registry from a data directory or a backup."""

from collections.abc import Iterable

from master.edge.registry_log import CapturedRegistry, RegistryLog
from master.registry.counting import RegistryCounts, count
from master.registry.restored_cluster import begin_restored_cluster
from master.registry.snapshot import RegistrySnapshot, capture
from master.registry.state import RegistryState
from replication.engine.rescue.inspecting import Findings


def registry_after(findings: Findings, index: int) -> RegistryState:
    """Return the registry after entry `index`. Raises one of `READ_ERRORS` if it is damaged."""
    registry = RegistryLog()
    findings.replay_to(index, registry)
    return registry.state


def load_registry(index: int, chunks: Iterable[bytes]) -> RegistryState:
    """Load the registry from a snapshot's chunks. Raises `SnapshotUnreadable`."""
    registry = RegistryLog()
    restoration = registry.restore(index)
    for chunk in chunks:
        restoration.take(chunk)
    restoration.install()
    return registry.state


def count_records(state: RegistryState) -> RegistryCounts:
    return count(capture(state))


def capture_registry(state: RegistryState) -> CapturedRegistry:
    return CapturedRegistry(capture(state))


def capture_for_restore(state: RegistryState) -> CapturedRegistry:
    snapshot: RegistrySnapshot = begin_restored_cluster(capture(state))
    return CapturedRegistry(snapshot)
