"""Tells operators when a master is running out of file descriptors."""

import asyncio
import os
from collections.abc import Callable
from typing import Final, NoReturn

import structlog
from prometheus_client import CollectorRegistry, Gauge

from trimast.net.server.open_files import REMEDY, ConnectionShares

log = structlog.get_logger()

CHECK_EVERY_S: Final = 2.0
CHECKS_PER_LOG: Final = 30
NEARLY_PERCENT: Final = 95


class FileWatch:
    """Compares the open files with the shares of the ports. gRPC closes connections silently.

    Args:
        agents: Returns the number of open streams of agents.
        http: Returns the number of HTTP connections.
        count_files: Returns the number of open files. Raises OSError.
    """

    def __init__(
        self,
        shares: ConnectionShares,
        prometheus: CollectorRegistry,
        *,
        agents: Callable[[], int],
        http: Callable[[], int],
        count_files: Callable[[], int] | None = None,
    ) -> None:
        self._shares = shares
        self._agents = agents
        self._http = http
        self._count_files = count_files or count_open_files
        self._short_checks = 0
        Gauge(
            "trimast_master_open_files_short",
            "1 while this master has so few file descriptors left that it refuses connections, or "
            "soon will.",
            registry=prometheus,
        ).set_function(lambda: bool(self._short_checks))

    async def run(self) -> NoReturn:
        while True:
            await asyncio.sleep(CHECK_EVERY_S)
            self.check()

    def check(self) -> None:
        shares = self._shares
        agents = self._agents()
        http = self._http()
        try:
            files = self._count_files()
        except OSError:  # Counting needs a file descriptor too.
            files = shares.limit
        uses = (
            (agents, shares.agents),
            (files - http - shares.other, shares.grpc),
            (files, shares.limit),
        )
        if all(100 * used < NEARLY_PERCENT * limit for used, limit in uses):
            if self._short_checks:
                log.info("open_files_sufficient", open=files, limit=shares.limit)
            self._short_checks = 0
            return
        if self._short_checks % CHECKS_PER_LOG == 0:
            log.error(
                "open_files_short",
                open=files,
                limit=shares.limit,
                agents=agents,
                room_for_agents=shares.agents,
                remedy=REMEDY,
            )
        self._short_checks += 1


def count_open_files() -> int:
    # Since Linux 6.2, the size of the directory is the number of its entries.
    return os.stat("/proc/self/fd").st_size or len(os.listdir("/proc/self/fd"))
