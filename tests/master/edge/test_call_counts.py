"""Metrics of gRPC calls."""

import asyncio
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import grpc
import pytest
from prometheus_client import CollectorRegistry

from master.edge.call_counts import CallCounts

METHOD = "/trimast.v1.Cluster/GetLeader"


@pytest.mark.parametrize(
    ("raised", "status", "code"),
    [
        (None, 0, "OK"),
        (asyncio.CancelledError(), 0, "CANCELLED"),
        (RuntimeError("aborted"), grpc.StatusCode.NOT_FOUND, "NOT_FOUND"),
        (RuntimeError("a bug"), 0, "UNKNOWN"),
    ],
)
def test_calls_are_counted_by_status(
    raised: BaseException | None, status: object, code: str
) -> None:
    registry = CollectorRegistry()
    counts = CallCounts(registry)
    context: Any = SimpleNamespace(code=lambda: status)
    with suppress(BaseException), counts.counting(METHOD, context, is_timed=True):
        if raised is not None:
            raise raised
    labels = {"method": "Cluster/GetLeader", "code": code}
    assert registry.get_sample_value("trimast_master_grpc_calls_total", labels) == 1
    timed = "trimast_master_grpc_call_seconds_count"
    assert registry.get_sample_value(timed, {"method": "Cluster/GetLeader"}) == 1


def test_streams_are_not_timed() -> None:
    registry = CollectorRegistry()
    context: Any = SimpleNamespace(code=lambda: 0)
    with CallCounts(registry).counting(METHOD, context, is_timed=False):
        pass
    timed = "trimast_master_grpc_call_seconds_count"
    assert registry.get_sample_value(timed, {"method": "Cluster/GetLeader"}) is None
