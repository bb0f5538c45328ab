"""Keeps every needed file on a majority of the masters, as Raft does for the log.

The leader proposes a job only when a majority holds its files, and seals a configuration only when
a majority of the next members holds all needed files. Shortly before the seal, new jobs need both
majorities, so that none slips between the last count and the seal. See `docs/decisions/0120`.
"""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from contextlib import aclosing, asynccontextmanager
from typing import Final

import structlog
from msgspec import Struct, field
from prometheus_client import CollectorRegistry

from trimast.master.content.references import find_references
from trimast.master.content.store import SUBMITTED_WITHIN_S
from trimast.master.content.survey import Holdings, Masters, Survey, Surveyor, split_names
from trimast.master.metrics.leader_gauge import LeaderGauge
from trimast.master.registry.state import RegistryState
from trimast.model.ids import MasterId
from trimast.model.strings import pluralize
from trimast.replication.membership import Configuration, SealDelay, is_majority
from trimast.replication.replicated_log import LogStatus

log = structlog.get_logger()

POLL_S: Final = 0.2
SUBMISSION_WAIT_S: Final = 5.0
"""How long a job waits for further copies. They continue after it has been refused."""
ABANDONED_AFTER_S: Final = 2.0
"""A membership change is over if the log has not asked about it for this long."""
GONE_AFTER_S: Final = 10.0
"""How long a membership change waits for an unresponsive master that may have the last copy."""
CENSUS_INTERVAL_S: Final = 10.0
RECOUNT_INTERVAL_S: Final = 2.0


class FileLost(Exception):
    """A majority has responded, and no master that responds has this file."""

    def __init__(self, name: str) -> None:
        super().__init__("no master has it")
        self.name: Final = name


class TooFewCopies(Exception):
    """No majority holds a file yet. The message names the masters that lack it."""


class LeaderChanged(Exception):
    """The leader that has received a job no longer leads."""


class _Count(Struct):
    """The responses to one survey, and what they mean for a set of members."""

    names: frozenset[str]
    members: Masters
    responses: dict[MasterId, Holdings] = field(default_factory=dict)
    copies: Counter[str] = field(default_factory=Counter)

    def add(self, master_id: MasterId, holdings: Holdings) -> None:
        self.responses[master_id] = holdings
        if master_id in self.members:
            self.copies.update(holdings.held)

    @property
    def scarce(self) -> frozenset[str]:
        """The files that no majority of the members has confirmed."""
        size = len(self.members)
        return frozenset(name for name in self.names if not is_majority(self.copies[name], size))

    def find_lost(self, current: Masters) -> frozenset[str]:
        """Return the files that nobody has reported, if a majority of `current` has responded."""
        if not is_majority(len(current.keys() & self.responses.keys()), len(current)):
            return frozenset()
        return self.names.difference(*(holdings.held for holdings in self.responses.values()))

    def explain(self) -> str:
        scarce = self.scarce
        reasons = []
        for master_id, address in sorted(self.members.items()):
            holdings = self.responses.get(master_id)
            if holdings is None:
                reasons.append(f"{master_id} does not respond at {address.grpc}")
            elif lacking := scarce - holdings.held:
                cause = holdings.error or "it is still copying"
                reasons.append(f"{master_id} lacks {pluralize(len(lacking), 'file')} ({cause})")
        return "; ".join(reasons)


class _FileTransfer(Struct):
    """The transfer of the files to the members of the next configuration.

    Attributes:
        asked_s: When the log last asked whether it may seal.
        unresponsive_since_s: When each master that fails to respond first did so.
        is_joint: Whether new jobs need a majority of the next members too.
    """

    term: int
    configuration: Configuration
    asked_s: float
    detail: str = "they are being counted"
    progress: int = 0
    unresponsive_since_s: dict[MasterId, float] = field(default_factory=dict)
    is_joint: bool = False
    is_complete: bool = False
    is_sealed: bool = False


class ContentQuorum:
    """Counts the copies of files while this master leads.

    Args:
        configuration: Returns the current configuration.
        leader: Returns the active leader, which is compared only by identity.

    Attributes:
        scarce_jobs: The unfinished jobs with a file that no majority holds, each with the number of
            copies of its rarest file. It is empty on a follower.
    """

    def __init__(
        self,
        surveyor: Surveyor,
        registry: RegistryState,
        prometheus: CollectorRegistry,
        *,
        status: Callable[[], LogStatus],
        configuration: Callable[[], Configuration],
        leader: Callable[[], object],
    ) -> None:
        self.scarce_jobs: Mapping[str, int] = {}
        self._surveyor = surveyor
        self._registry = registry
        self._status = status
        self._configuration = configuration
        self._leader = leader
        self._proposed: dict[object, Collection[str]] = {}
        """The files of each job that is on its way into the registry."""
        self._transfer: _FileTransfer | None = None
        self._has_transfer = asyncio.Event()
        gauge = LeaderGauge(
            "trimast_master_jobs_with_underreplicated_files",
            "Unfinished jobs with a file that no majority of the masters holds, so that one more "
            "failure may destroy it.",
            read=lambda: len(self.scarce_jobs),
            is_leading=lambda: leader() is not None,
        )
        prometheus.register(gauge)

    async def run(self) -> None:
        """Serve membership changes and count the copies, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._serve_transfers())
            tasks.create_task(self._watch_copies())

    # New jobs.

    @asynccontextmanager
    async def hold(self, names: Collection[str]) -> AsyncIterator[None]:
        """Wait until a majority holds these files. Commit their job within the block.

        Raises FileLost, TooFewCopies, LeaderChanged.
        """
        leader = self._leader()
        deadline_s = time.monotonic() + SUBMISSION_WAIT_S
        confirmed: list[Configuration] = []
        while (required := self._list_required()) != confirmed:
            for configuration in required:
                for batch in split_names(names):
                    await self._replicate(batch, self._members_of(configuration), deadline_s)
            confirmed = required
        if self._leader() is not leader:
            raise LeaderChanged
        # Nothing has awaited since the comparison. So a transfer has either been taken into
        # account, or will find the files here or in the registry.
        key = object()
        self._proposed[key] = names
        linger_s = 0.0
        try:
            yield
        except asyncio.CancelledError:
            linger_s = SUBMITTED_WITHIN_S  # The command may still be committed.
            raise
        finally:
            asyncio.get_running_loop().call_later(linger_s, lambda: self._proposed.pop(key))

    def _list_required(self) -> list[Configuration]:
        """Return the configurations in each of which a new job needs a majority."""
        transfer = self._find_transfer()
        if transfer is not None and transfer.is_joint:
            return [self._configuration(), transfer.configuration]
        return [self._configuration()]

    async def _replicate(self, names: frozenset[str], members: Masters, deadline_s: float) -> None:
        while True:
            count = await self._count(members, Survey(names, keep=True, copy=True))
            if not count.scarce:
                return
            if lost := count.find_lost(self._current_members):
                raise FileLost(min(lost))
            if time.monotonic() >= deadline_s:
                raise TooFewCopies(count.explain())
            await asyncio.sleep(POLL_S)

    # Membership changes.

    def validate_seal(self, configuration: Configuration, is_final: bool) -> SealDelay | None:
        """Return why this configuration may not begin yet; see `ReplicationConfig`."""
        if _disks_of(configuration) == _disks_of(self._configuration()):
            return None  # Only addresses change, and copies may be impossible until they have.
        transfer = self._find_transfer()
        if transfer is None or transfer.configuration != configuration:
            transfer = _FileTransfer(self._status().term, configuration, time.monotonic())
            self._transfer = transfer
            self._has_transfer.set()
        transfer.asked_s = time.monotonic()
        if transfer.is_complete:
            transfer.is_sealed = is_final
            return None
        detail = f"too few of the next members hold the files of jobs: {transfer.detail}"
        return SealDelay(detail, transfer.progress)

    def _find_transfer(self) -> _FileTransfer | None:
        """Return the transfer of the membership change in progress, if there is one."""
        transfer = self._transfer
        if transfer is None or transfer.term != self._status().term:
            return None
        if transfer.configuration.number <= self._configuration().number:
            return None
        if not transfer.is_sealed and time.monotonic() > transfer.asked_s + ABANDONED_AFTER_S:
            return None
        return transfer

    async def _serve_transfers(self) -> None:
        while True:
            await self._has_transfer.wait()
            self._has_transfer.clear()
            transfer = self._find_transfer()
            if transfer is None:
                continue
            # The first pass may take long, and delays no job. The second one covers the jobs that
            # have arrived meanwhile. Both return early if the transfer is over, which is final.
            await self._hand_over_all(transfer)
            transfer.is_joint = True
            await self._hand_over_all(transfer)
            transfer.is_complete = True

    async def _hand_over_all(self, transfer: _FileTransfer) -> None:
        proposed = set[str]().union(*self._proposed.values())
        references = await find_references(self._registry.jobs)
        for batch in split_names(proposed):
            await self._hand_over(transfer, batch)
        for batch in split_names(references.owners):
            await self._hand_over(transfer, batch)
        # Without one member, a copy of each file stays. Its successor then copies the optional ones
        # afterwards, so that they do not prolong the time without failure tolerance.
        leaving = self._configuration().members.keys() - transfer.configuration.members.keys()
        if len(leaving) > 1:
            for batch in split_names(references.optional):
                await self._hand_over_optional(transfer, batch)

    async def _hand_over_optional(self, transfer: _FileTransfer, names: frozenset[str]) -> None:
        """Hand over the files for rollbacks and retries that have not expired yet."""
        current = self._current_members
        count = await self._count(current, Survey(names))
        await self._hand_over(transfer, names - count.find_lost(current), is_optional=True)

    async def _hand_over(
        self, transfer: _FileTransfer, names: frozenset[str], *, is_optional: bool = False
    ) -> None:
        """Wait until each of these files is on a majority of the next members, or is lost.

        Args:
            is_optional: Give up if a copy fails, since masters keep the files only if they fit.
        """
        members = self._members_of(transfer.configuration)
        best = (-1, 0)
        while self._find_transfer() is transfer:
            count = await self._count(members, Survey(names, keep=True, copy=True))
            partial_bytes = sum(holdings.partial_bytes for holdings in count.responses.values())
            # A copy that fails and starts again must not look like progress.
            reached = (count.copies.total(), partial_bytes)
            if reached > best:
                best = reached
                transfer.progress += 1
            if not count.scarce or count.scarce <= self._find_hopeless(transfer, count):
                return
            if is_optional and any(holdings.error for holdings in count.responses.values()):
                return
            transfer.detail = count.explain()
            await asyncio.sleep(POLL_S)

    def _find_hopeless(self, transfer: _FileTransfer, count: _Count) -> frozenset[str]:
        """Return the lost files, which must not keep a dead master from being replaced."""
        now_s = time.monotonic()
        current = self._current_members
        transfer.unresponsive_since_s = {
            master_id: transfer.unresponsive_since_s.get(master_id, now_s)
            for master_id in current.keys() - count.responses.keys()
        }
        for since_s in transfer.unresponsive_since_s.values():
            if now_s < since_s + GONE_AFTER_S:
                return frozenset()
        return count.find_lost(current)

    # Monitoring.

    async def _watch_copies(self) -> None:
        suspects: dict[str, int] = {}
        while True:
            interval_s = RECOUNT_INTERVAL_S if suspects else CENSUS_INTERVAL_S
            await asyncio.sleep(interval_s)
            found: dict[str, int] = {}
            if self._status().leading:
                found = await self._find_scarce_jobs()
            # Most shortages are repaired at once, so a job is reported when it is found again.
            confirmed = {job: copies for job, copies in found.items() if job in suspects}
            if new := confirmed.keys() - self.scarce_jobs.keys():
                log.error("content_underreplicated", job=min(new), jobs=len(confirmed))
            self.scarce_jobs = confirmed
            suspects = found

    async def _find_scarce_jobs(self) -> dict[str, int]:
        references = await find_references(self._registry.jobs)
        found: dict[str, int] = {}
        for batch in split_names(references.required):
            count = await self._count(self._current_members, Survey(batch, copy=True))
            for name in count.scarce:
                copies = count.copies[name]
                for job in references.list_jobs(self._registry.jobs, name):
                    found[job] = min(copies, found.get(job, copies))
                await asyncio.sleep(0)
        return found

    # Surveys.

    async def _count(self, members: Masters, survey: Survey) -> _Count:
        """Survey these members and the current ones, until the result is clear."""
        count = _Count(survey.names, members)
        masters = {**self._current_members, **members}
        async with aclosing(self._surveyor.ask(masters, survey)) as responses:
            async for master_id, holdings in responses:
                count.add(master_id, holdings)
                if not count.scarce:
                    break
        return count

    @property
    def _current_members(self) -> Masters:
        return self._members_of(self._configuration())

    def _members_of(self, configuration: Configuration) -> Masters:
        directory = self._surveyor.directory
        members = configuration.members.items()
        return {MasterId(name): directory.address_of(name, member) for name, member in members}


def _disks_of(configuration: Configuration) -> dict[str, str]:
    return {name: member.disk_id for name, member in configuration.members.items()}
