"""Checks the GPUs periodically, and reports their health and topology to the core."""

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

import structlog

from agent.edge.gpus.drivers import Device, DriverFailed, query_devices, read_topology
from agent.events import GpusChecked
from trimast.model.agent import BrokenGpu

log = structlog.get_logger()

STARTUP_WAIT_S: Final = 3.0
"""How long the agent's startup waits for the first check."""
QUERY_TIMEOUT_S: Final = 60.0
"""The query timeout. nvidia-smi takes seconds per idle GPU, and hangs if the driver does."""


class GpuWatch:
    """A monitor of the GPUs' health.

    Args:
        gpus: The indexes of the GPUs that the agent offers.
        every_ms: The check interval; 0 to disable checks.
        root: The root of the file system that contains /dev and /sys.
    """

    def __init__(
        self,
        gpus: tuple[str, ...],
        every_ms: int,
        on_checked: Callable[[GpusChecked], None],
        root: Path = Path("/"),
    ) -> None:
        self._gpus = gpus if every_ms else ()
        self._every_s = every_ms / 1000
        self._on_checked = on_checked
        self._root = root
        self._query: asyncio.Task[dict[str, str]] | None = None
        self._addresses: dict[str, str] = {}
        """The PCI address of each GPU when it was first seen."""
        self._topology: dict[str, tuple[str, ...]] = {}
        self._errors: dict[str, str] = {}

    async def begin(self) -> None:
        """Start the first check, so that its result is available before the first task."""
        if self._gpus:
            await asyncio.wait([self._start_query()], timeout=STARTUP_WAIT_S)

    async def keep_checking(self) -> None:
        try:
            while self._gpus:
                await self.check()
                await asyncio.sleep(self._every_s)
        finally:
            if self._query is not None:
                self._query.cancel()

    async def check(self) -> None:
        """Check the GPUs once, and report the result.

        A query that hangs is not repeated: processes that wait for a driver cannot be killed, and
        would pile up.
        """
        query = self._start_query()
        if not query.done():
            await asyncio.wait([query], timeout=QUERY_TIMEOUT_S)
        if query.done():
            self._query, errors = None, query.result()
        else:
            errors = dict.fromkeys(self._gpus, "its driver is unresponsive")
        for gpu in self._gpus:
            if gpu in errors and errors[gpu] != self._errors.get(gpu):
                log.error("gpu_broken", gpu=gpu, why=errors[gpu])
            elif gpu in self._errors and gpu not in errors:
                log.info("gpu_recovered", gpu=gpu)
        self._errors = errors
        broken = tuple(BrokenGpu(gpu, why) for gpu, why in errors.items())
        self._on_checked(GpusChecked(broken, tuple(self._topology.items())))

    def _start_query(self) -> asyncio.Task[dict[str, str]]:
        if self._query is None:
            self._query = asyncio.create_task(self._find_errors())
        return self._query

    async def _find_errors(self) -> dict[str, str]:
        try:
            devices = await query_devices(self._root)
        except DriverFailed as error:
            return dict.fromkeys(self._gpus, str(error))
        if devices is None and not self._addresses:
            return {}  # Nothing is known about them.
        return {
            gpu: reason for gpu in self._gpus if (reason := self._device_error(gpu, devices or {}))
        }

    def _device_error(self, gpu: str, devices: Mapping[str, Device]) -> str:
        device = devices.get(gpu)
        if device is None:
            return "its driver does not list it"
        if gpu not in self._addresses:
            self._addresses[gpu] = device.address
            self._topology[gpu] = read_topology(device.address, self._root)
        if self._addresses[gpu] != device.address:
            # A GPU with a lower index is gone, so a new task could get the device of a running
            # task.
            return "its number now belongs to another device"
        return device.error
