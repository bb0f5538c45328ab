"""Counts completed gRPC calls by method and status, and measures their duration."""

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
        self._completed = Counter(
            "trimast_master_grpc_calls",
            "Completed gRPC calls, by method and status.",
            ["method", "code"],
            registry=registry,
        )
        self._seconds = Histogram(
            "trimast_master_grpc_call_seconds",
            "Duration of gRPC calls, excluding the streams of agents and frameworks.",
            ["method"],
            buckets=RESPONSE_BUCKETS_S,
            registry=registry,
        )

    @contextmanager
    def counting(
        self, method: str, context: grpc.aio.ServicerContext[Any, Any], *, is_timed: bool
    ) -> Iterator[None]:
        """Count the call that runs in this context when it completes.

        Args:
            method: The full method name, such as /trimast.v1.Cluster/GetLeader.
            is_timed: False for calls that stay open as long as their client runs.
        """
        name, started_s = method.removeprefix(PACKAGE), perf_counter()
        code = grpc.StatusCode.OK.name
        try:
            yield
        except (asyncio.CancelledError, GeneratorExit):
            code = grpc.StatusCode.CANCELLED.name
            raise
        except BaseException:
            # `abort` sets the status and raises. gRPC reports other exceptions as UNKNOWN.
            status: Any = context.code()  # 0 if nothing has set it.
            is_set = isinstance(status, grpc.StatusCode)
            code = (status if is_set else grpc.StatusCode.UNKNOWN).name
            raise
        finally:
            self._completed.labels(name, code).inc()
            if is_timed:
                self._seconds.labels(name).observe(perf_counter() - started_s)
