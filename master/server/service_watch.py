"""Notices the services that have had too few instances for a while, whatever the cause."""

import asyncio
import time
from collections.abc import Generator, Iterator
from typing import Final

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from trimast.master.registry.state import RegistryState
from trimast.master.views.jobs.health import FAILING_JOBS_MAX
from trimast.master.views.services.shortages import measure_shortage
from trimast.model.status import ShortService
from trimast.process.event_loop import run_in_slices

CHECK_EVERY_S: Final = 2.0
GRACE_S: Final = 10.0
"""A shorter lack is an ordinary start, restart or move."""


class ServiceWatch:
    """Watches the services in the registry. Followers do too, so that a failover hides nothing.

    Attributes:
        short: The services that have lacked instances for `GRACE_S`, problems first.
    """

    def __init__(self, registry: RegistryState) -> None:
        self._registry = registry
        self._since_s: dict[tuple[str, int], float] = {}
        self.short: list[ShortService] = []

    async def run(self) -> None:
        """Watch until cancelled."""
        while True:
            await run_in_slices(self.observe(time.monotonic()))
            await asyncio.sleep(CHECK_EVERY_S)

    def observe(self, now_s: float) -> Generator[None]:
        """Examine all services. This yields between steps."""
        jobs = self._registry.jobs
        since_s: dict[tuple[str, int], float] = {}
        problems: list[ShortService] = []
        notes: list[ShortService] = []
        # A service whose instances have all failed for good has finished.
        for name in [*jobs.census.services, *jobs.finished]:
            yield
            job = self._registry.jobs.records.get(name)
            if job is None or not job.info.policy.is_service:
                continue
            shortage = yield from measure_shortage(self._registry, job)
            if shortage is None:
                continue
            key = (name, job.index)
            since_s[key] = self._since_s.get(key, now_s)
            if now_s - since_s[key] >= GRACE_S:
                (problems if shortage.is_problem else notes).append(shortage)
        self._since_s = since_s
        self.short = problems + notes

    def collect(self) -> Iterator[Metric]:
        missing = GaugeMetricFamily(
            "trimast_master_service_instances_missing",
            "Instances that a service lacks, if it has served before and is not held. At most "
            f"{FAILING_JOBS_MAX} services are named.",
            labels=["name", "owner"],
        )
        for service in self.short[:FAILING_JOBS_MAX]:
            if service.is_problem:
                missing.add_metric([service.name, service.owner], service.wanted - service.serving)
        yield missing
