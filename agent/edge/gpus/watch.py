"""Checks the GPUs regularly, and tells the core which are broken, and where they are."""

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

import structlog

from agent.edge.gpus.drivers import Device, DriverFailed, devices_seen, place_of
from agent.events import GpusChecked
from trimast.model.agent import BrokenGpu

log = structlog.get_logger()

BEGIN_MAX_S: Final = 3.0
"""How long the start of the agent waits for the first check."""
ANSWER_MAX_S: Final = 60.0
"""nvidia-smi takes seconds for each GPU that is idle, and hangs if the driver does."""


class GpuWatch:
    """
    Args:
        gpus: the numbers of those that the agent offers.
        every_ms: 0 for no checks.
        root: of the file system with /dev and /sys.
    """

    def __init__(
        self,
        gpus: tuple[str, ...],
        every_ms: int,
        tell: Callable[[GpusChecked], None],
        root: Path = Path("/"),
    ) -> None:
        self._gpus = gpus if every_ms else ()
        self._every_s = every_ms / 1000
        self._tell = tell
        self._root = root
        self._asking: asyncio.Task[dict[str, str]] | None = None
        self._addresses: dict[str, str] = {}
        """Of each GPU, when it was seen first."""
        self._places: dict[str, tuple[str, ...]] = {}
        self._faults: dict[str, str] = {}

    async def begin(self) -> None:
        """Begin the first check, so that its result is there before the first task."""
        if self._gpus:
            await asyncio.wait([self._ask()], timeout=BEGIN_MAX_S)

    async def keep_checking(self) -> None:
        try:
            while self._gpus:
                await self.check()
                await asyncio.sleep(self._every_s)
        finally:
            if self._asking is not None:
                self._asking.cancel()

    async def check(self) -> None:
        """A question that hangs is not repeated: processes that wait for a driver cannot be
        killed, and would pile up."""
        asking = self._ask()
        if not asking.done():
            await asyncio.wait([asking], timeout=ANSWER_MAX_S)
        if asking.done():
            self._asking, faults = None, asking.result()
        else:
            faults = dict.fromkeys(self._gpus, "its driver does not answer")
        for gpu in self._gpus:
            if gpu in faults and faults[gpu] != self._faults.get(gpu):
                log.error("gpu_broken", gpu=gpu, why=faults[gpu])
            elif gpu in self._faults and gpu not in faults:
                log.info("gpu_works_again", gpu=gpu)
        self._faults = faults
        broken = tuple(BrokenGpu(gpu, why) for gpu, why in faults.items())
        self._tell(GpusChecked(broken, tuple(self._places.items())))

    def _ask(self) -> asyncio.Task[dict[str, str]]:
        if self._asking is None:
            self._asking = asyncio.create_task(self._find_faults())
        return self._asking

    async def _find_faults(self) -> dict[str, str]:
        try:
            devices = await devices_seen(self._root)
        except DriverFailed as error:
            return dict.fromkeys(self._gpus, str(error))
        if devices is None and not self._addresses:
            return {}  # Nothing is known about them.
        return {gpu: fault for gpu in self._gpus if (fault := self._fault(gpu, devices or {}))}

    def _fault(self, gpu: str, devices: Mapping[str, Device]) -> str:
        device = devices.get(gpu)
        if device is None:
            return "its driver does not list it"
        if gpu not in self._addresses:
            self._addresses[gpu] = device.address
            self._places[gpu] = place_of(device.address, self._root)
        if self._addresses[gpu] != device.address:
            # One before it is gone. A new task could get the device of a running one.
            return "its number now belongs to another device"
        return device.fault
