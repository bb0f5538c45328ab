"""Keeps the cluster clock running on a master that does not lead, and across its restarts."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import msgpack
from msgspec.structs import replace

from trimast.master.registry.clock import ClockAnchor, ClockReading, ClusterMs
from trimast.master.registry.state import RegistryState
from trimast.process.clock import monotonic_ms, read_boot_id, wall_ms
from trimast.process.durable_files import replace_file
from trimast.process.fair_threads import FairThreads

CLOCK_FILE: Final = "clock"
CHECK_INTERVAL_S: Final = 1
SAVE_INTERVAL_MS: Final = 60_000


class ClusterClock:
    """A master's estimate of the cluster clock. It may be behind the leader's, but never ahead.

    Args:
        now_ms: A monotonic clock.
    """

    def __init__(self, registry: RegistryState, now_ms: Callable[[], int] = monotonic_ms) -> None:
        self._registry = registry
        self._now_ms = now_ms
        self._anchor = ClockAnchor(registry.clock, now_ms())
        self._saved: ClockAnchor | None = None
        self._before_reboot: ClockReading | None = None

    def on_applied(self) -> None:
        """Follow the registry after a command or a snapshot."""
        reading = self._registry.clock
        if self._saved is not None and self._saved.reading.epoch == reading.epoch:
            self._anchor = self._saved  # The replay has reached the epoch before the restart.
            self._saved = None
        self._anchor = self._anchor.follow(reading, self._now_ms())

    def read(self) -> ClusterMs:
        if not self._registry.has_rules_of_1_2:
            return ClusterMs(wall_ms())
        return self._anchor.extrapolate(self._now_ms())

    def forget_outage(self) -> None:
        """Note that a leader has accounted for the outage, or has outlasted it."""
        self._before_reboot = None

    def estimate_outage_ms(self) -> int:
        """Return the time that `read` lacks by this machine's wall clock, if all masters were off.

        The wall clock may be wrong, so use this only where it is safe to be early.
        """
        before = self._before_reboot
        if before is None or not self._registry.has_rules_of_1_2:
            return 0
        return max(0, wall_ms() - before.to_wall(self.read()))

    def load(self, data_dir: Path) -> None:
        """Continue from an earlier process, unless a reboot has reset the monotonic clock."""
        with suppress(OSError, ValueError):
            data = (data_dir / CLOCK_FILE).read_bytes()
            boot_id, anchor, skew_ms = msgpack.decode(data, type=tuple[str, ClockAnchor, int])
            if boot_id == read_boot_id():
                self._saved = anchor
            else:
                self._before_reboot = replace(anchor.reading, skew_ms=skew_ms)

    def save(self, data_dir: Path) -> None:
        """Write the anchor for the next process. Without it, the clock only loses time."""
        with suppress(OSError):
            data = msgpack.encode((read_boot_id(), self._anchor, wall_ms() - self.read()))
            # The file is useless after a power failure, so it needs no fsync.
            draft = data_dir / f"{CLOCK_FILE}.new"
            replace_file(data_dir / CLOCK_FILE, data, draft=draft, sync=False, mode=0o600)

    async def keep_saved(self, data_dir: Path, is_following: Callable[[], bool]) -> None:
        """Save the anchor whenever the file is outdated, until cancelled."""
        threads = FairThreads("clock")
        written = self._anchor
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if self._before_reboot is not None:
                if not is_following():
                    continue  # The next process may still need the wall time in the file.
                self.forget_outage()
            anchor = self._anchor
            is_old = anchor.applied_ms - written.applied_ms >= SAVE_INTERVAL_MS
            if is_old or anchor.reading.epoch != written.reading.epoch:
                await threads.run(self.save, data_dir)
                written = anchor
