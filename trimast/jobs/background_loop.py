"""Runs coroutines for blocking functions, even if an event loop is running, as in notebooks.

One background thread runs the event loop for all of them.
"""

import asyncio
import os
import threading
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Final, TypeVar

import grpc
import grpc.aio

from trimast.auth.known_clusters import load_identity
from trimast.jobs.client import JobClient
from trimast.jobs.errors import ClusterError, ClusterUnreachable
from trimast.jobs.masters import ClusterNotChosen, choose_cluster
from trimast.net.content import ContentRefused
from trimast.net.failover import NoResponse
from trimast.net.leader_finder import NoLeader

TIMEOUT_S: Final = 30.0
_Result = TypeVar("_Result")


class _Background:
    """An event loop in a thread that lives as long as the process."""

    def __init__(self) -> None:
        self._starting = threading.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None

    def run(self, work: Coroutine[Any, Any, _Result]) -> _Result:
        future = asyncio.run_coroutine_threadsafe(work, self._ensure_loop())
        try:
            return future.result()
        except BaseException:
            future.cancel()
            raise

    def _ensure_loop(self) -> asyncio.AbstractEventLoop:
        with self._starting:
            if self._loop is None:
                self._loop = asyncio.new_event_loop()
                threading.Thread(
                    target=self._loop.run_forever, name="trimast-jobs", daemon=True
                ).start()
            return self._loop


_background = _Background()


def _after_fork() -> None:
    """Reset the background loop, because a forked process does not inherit its thread."""
    global _background
    _background = _Background()


os.register_at_fork(after_in_child=_after_fork)


def run(work: Coroutine[Any, Any, _Result]) -> _Result:
    """Run a coroutine and return its result. An interruption such as Ctrl-C cancels it."""
    return _background.run(work)


class Connection:
    """Sends requests to a cluster, and waits for their results."""

    def __init__(self, client: JobClient) -> None:
        self._client = client

    def call(self, request: Callable[[JobClient], Awaitable[_Result]]) -> _Result:
        """Send a request and return its result.

        Raises:
            ValueError: the masters reject the arguments.
            ClusterUnreachable: no master responds.
            ClusterError: the request failed for another reason.
        """

        async def send() -> _Result:
            return await request(self._client)

        try:
            return run(send())
        except (NoLeader, NoResponse) as error:
            raise ClusterUnreachable(str(error)) from None
        except ContentRefused as error:
            raise ClusterError(str(error)) from None
        except grpc.aio.AioRpcError as error:
            text = error.details() or error.code().name
            if error.code() is grpc.StatusCode.INVALID_ARGUMENT:
                raise ValueError(text) from None
            raise ClusterError(text) from None


@contextmanager
def connect(masters: tuple[str, ...]) -> Iterator[Connection]:
    """Open a connection to a cluster.

    Args:
        masters: gRPC addresses, or () for the cluster that the CLI would use.

    Raises:
        ClusterError: the choice of cluster is ambiguous or invalid.
    """
    try:
        cluster = choose_cluster(masters)
    except ClusterNotChosen as error:
        raise ClusterError(str(error)) from None

    async def open_client() -> JobClient:
        identity = None if cluster.identity is None else load_identity(cluster.identity)
        return JobClient(cluster.masters, TIMEOUT_S, is_local=cluster.is_local, identity=identity)

    client = run(open_client())
    try:
        yield Connection(client)
    finally:
        run(client.close())


def call_cluster(
    masters: tuple[str, ...], request: Callable[[JobClient], Awaitable[_Result]]
) -> _Result:
    """Send a single request; see `connect` and `Connection.call`."""
    with connect(masters) as cluster:
        return cluster.call(request)
