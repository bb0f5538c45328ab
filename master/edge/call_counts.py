"""Counts ended gRPC calls by method and status, and measures how long they take."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from time import perf_counter
from typing import Any, Final

import grpc
import grpc.aio
from prometheus_client import CollectorRegistry, Counter, Histogram

from trimast.edge.metrics_page import RESPONSE_BUCKETS_S

PACKAGE: Final = "/trimast.v1."


class CallCounts:
    def __init__(self, registry: CollectorRegistry) -> None:
        self._ended = Counter(
            "trimast_master_grpc_calls",
            "Ended gRPC calls, by method and status.",
            ["method", "code"],
            registry=registry,
        )
        self._seconds = Histogram(
            "trimast_master_grpc_call_seconds",
            "Duration of gRPC calls, without streams of agents and frameworks.",
            ["method"],
            buckets=RESPONSE_BUCKETS_S,
            registry=registry,
        )

    @contextmanager
    def counting(
        self, method: str, context: grpc.aio.ServicerContext[Any, Any], *, is_timed: bool
    ) -> Iterator[None]:
        """
        Args:
            method: full name, as in /trimast.v1.Cluster/GetLeader.
            is_timed: False for calls that stay open while their client lives.
        """
        name, began_s = method.removeprefix(PACKAGE), perf_counter()
        code = grpc.StatusCode.OK.name
        try:
            yield
        except (asyncio.CancelledError, GeneratorExit):
            code = grpc.StatusCode.CANCELLED.name
            raise
        except BaseException:
            # `abort` sets the status and raises. Other exceptions are answered as UNKNOWN.
            status: Any = context.code()  # 0 if nothing has set it.
            is_set = isinstance(status, grpc.StatusCode)
            code = (status if is_set else grpc.StatusCode.UNKNOWN).name
            raise
        finally:
            self._ended.labels(name, code).inc()
            if is_timed:
                self._seconds.labels(name).observe(perf_counter() - began_s)
