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
        return self._anchor.extrapolate(self._now_ms())

    def on_outage_counted(self, outage_ms: int) -> None:
        """Deduct what a leader has committed, so that its successor does not count it again."""
        before = self._before_reboot
        # An epoch from before the reboot is being replayed, and has counted an earlier outage.
        if before is not None and before.epoch < self._registry.epoch:
            self._before_reboot = replace(before, skew_ms=before.skew_ms + outage_ms)

    def forget_outage(self) -> None:
        """Note that a leader has accounted for the outage, or has outlasted it."""
        self._before_reboot = None

    def estimate_outage_ms(self) -> int:
        """Return the time that `read` lacks by this machine's wall clock, if all masters were off.

        The wall clock may be wrong, so use this only where it is safe to be early.
        """
        before = self._before_reboot
        if before is None:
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
        """Write the anchor for the next process. Without it, no outage is counted."""
        with suppress(OSError):
            data = msgpack.encode((read_boot_id(), self._anchor, wall_ms() - self.read()))
            # After a power failure, the outage is estimated from the skew in this file.
            draft = data_dir / f"{CLOCK_FILE}.new"
            replace_file(data_dir / CLOCK_FILE, data, draft=draft, sync=True, mode=0o600)

    async def keep_saved(self, data_dir: Path, has_leader: Callable[[], bool]) -> None:
        """Save the anchor whenever the file is outdated, until cancelled."""
        threads = FairThreads("clock")
        written = self._anchor
        await self._wait_for_working_leader(has_leader)
        self.forget_outage()
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            anchor = self._anchor
            is_old = anchor.applied_ms - written.applied_ms >= SAVE_INTERVAL_MS
            if is_old or anchor.reading.epoch != written.reading.epoch:
                await threads.run(self.save, data_dir)
                written = anchor

    async def _wait_for_working_leader(self, has_leader: Callable[[], bool]) -> None:
        """Wait after a reboot until a leader has committed, and still leads a check later.

        A leader counts the outage in its first commands. If it dies before they are committed, its
        successor needs the estimate, and the next process needs the file as it is.
        """
        registry = self._registry
        working_epoch: int | None = None
        while self._before_reboot is not None:
            await asyncio.sleep(CHECK_INTERVAL_S)
            has_committed = registry.clock.epoch == registry.epoch
            if not (has_leader() and has_committed):
                working_epoch = None
            elif working_epoch == registry.epoch:
                return
            else:
                working_epoch = registry.epoch
