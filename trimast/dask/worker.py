"""The program of a worker's job. It is uploaded, so agents need Dask, but not Trimast."""

import asyncio
import gc
import json
import os
import signal
import ssl
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any
from zipfile import ZipFile

import dask.config
from distributed import Nanny, Security, Status, Worker
from distributed.comm import connect

CONNECT_TIMEOUT_S = 10
NANNY_OPTIONS = ("death_timeout", "host", "interface", "local_directory", "name")


def _clear_after_failure(method: Callable[..., Any]) -> Callable[..., Any]:
    def call(*arguments: Any, **options: Any) -> Any:
        try:
            return method(*arguments, **options)
        except OSError as error:
            if not isinstance(error, ssl.SSLError):
                with suppress(ssl.SSLError):  # Python empties the queue when this fails.
                    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).set_ciphers("none")
            raise

    return call


class _IndependentSocket(ssl.SSLSocket):
    """Removes its failure from OpenSSL's error queue, where all sockets of a thread would find it.

    Otherwise, one lost worker closes all connections of the scheduler; see CPython's issue 148594.
    """

    do_handshake = _clear_after_failure(ssl.SSLSocket.do_handshake)
    read = _clear_after_failure(ssl.SSLSocket.read)
    send = _clear_after_failure(ssl.SSLSocket.send)


class ClusterSecurity(Security):  # type: ignore[misc]
    """Dask's settings of TLS, with sockets that fail independently."""

    def _get_tls_context(self, tls: dict[str, Any], purpose: ssl.Purpose) -> ssl.SSLContext:
        context: ssl.SSLContext = super()._get_tls_context(tls, purpose)
        context.sslsocket_class = _IndependentSocket
        return context


class InProcessNanny(Nanny):  # type: ignore[misc]
    """A nanny that sets up its plugins, and then runs the worker in this process.

    The agent supervises the process already, and `JobScheduler` restarts a worker by replacing its
    job. A second process would only add to the memory and the start time of each worker.
    """

    worker_address: str | None = None

    def __init__(self, scheduler: str, security: Security, options: dict[str, Any]) -> None:
        shared = {name: options[name] for name in NANNY_OPTIONS if name in options}
        super().__init__(scheduler, security=security, memory_limit=0, **shared)
        self._options = options
        for name in self.pre_spawn_env:  # These defaults must not override the job's `env`.
            del self.env[name]

    async def plugin_add(self, plugin: bytes, name: str) -> Any:
        response = await super().plugin_add(plugin, name)
        if response["status"] == "OK":
            response["needs_restart"] = bool(self.plugins[name].restart)
        return response

    async def instantiate(self) -> Status:
        if self.env:
            os.environ.update(self.env)
            dask.config.refresh()
        self.worker = await Worker(
            self.scheduler_addr, security=self.security, nanny=self.address, **self._options
        )
        self.worker.http_server.stop()  # It has no authentication.
        self.worker_address = self.worker.address
        return Status.running


async def run_worker(sandbox: Path, settings: dict[str, Any]) -> None:
    """Run a worker until the scheduler closes it or is gone."""
    address = settings["scheduler"]
    security = ClusterSecurity(**settings["security"])
    try:
        comm = await connect(address, CONNECT_TIMEOUT_S, **security.get_connection_args("worker"))
    except OSError as error:
        sys.exit(
            f"{error.__cause__ or error}\ncannot reach the Dask scheduler at {address}; if its "
            "program still runs, pass a `host` that agents can reach, or open the firewall"
        )
    await comm.close()
    options = {
        "name": os.environ["TRIMAST_JOB"],
        "memory_limit": int(os.environ["TRIMAST_MEMORY_LIMIT_MIB"]) * 2**20,
        "local_directory": str(sandbox),
        "dashboard_address": "127.0.0.1:0",
        "startup_information": {"agent": lambda _: os.environ["MESOS_AGENT_ID"]},
        "death_timeout": 60,
    }
    try:
        nanny = await InProcessNanny(address, security, options | settings["options"])
    except RuntimeError as error:  # It says only that the nanny has failed to start.
        raise error.__cause__ or error from None
    worker = nanny.worker
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    while worker.status not in (Status.closing, Status.closed, Status.failed):
        if stopping.is_set():
            stopping.clear()
            worker.batched_send({"op": "trimast-stopping"})
        await asyncio.sleep(0.1)
    # A regular exit would wait for running calls, whose results nobody can receive.
    sys.stdout.flush()
    os._exit(0)


def main(archive_path: Path) -> None:
    with ZipFile(archive_path) as archive:
        settings = json.loads(archive.read("settings"))
    gc.freeze()
    gc.enable()  # The command has disabled it, so that the imports are faster.
    asyncio.run(run_worker(archive_path.parent, settings))
