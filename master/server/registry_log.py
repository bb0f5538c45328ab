"""Applies committed log entries to the registry: the state machine of the replicated log."""

from collections.abc import Callable, Iterator

import structlog
from msgspec import Struct

from trimast.master.migrations.old_data import may_begin_log
from trimast.master.registry.access.logins import AgeCredentials
from trimast.master.registry.access.ownership import owner_of_framework
from trimast.master.registry.apply import apply
from trimast.master.registry.command import Entry
from trimast.master.registry.epochs import BeginEpoch, RecordInternalError
from trimast.master.registry.frameworks.reservations import ConvertResources
from trimast.master.registry.frameworks.tasks import LaunchGroup, LaunchTask
from trimast.master.registry.outcome import Outcome, refused
from trimast.master.registry.snapshot import RegistrySnapshot, capture, replace_all
from trimast.master.registry.state import RegistryState
from trimast.master.registry.versions import AdoptRules
from trimast.master.server.cluster_clock import ClusterClock
from trimast.master.server.registry_codec import (
    SnapshotDecoder,
    command_from_bytes,
    snapshot_chunks,
)
from trimast.master.views.history import ClusterHistory
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.releases import OLDEST_DATA_VERSION
from trimast.net.grpc.messages import BadMessage
from trimast.replication.membership import SealCheck
from trimast.replication.state_machine import SnapshotUnreadable

log = structlog.get_logger()


class RegistryLog:
    """The `trimast.replication.state_machine.StateMachine` of the registry.

    It never raises, and refuses invalid commands instead.

    Attributes:
        rules_changed_index: The last applied entry that has changed the rules by which earlier
            commands were applied, or 0. A later release may be unable to replay those commands.
    """

    def __init__(self) -> None:
        self.state = RegistryState()
        self.clock = ClusterClock(self.state)
        self.history = ClusterHistory()
        self.epoch_begun: Callable[[], None] = lambda: None
        """Called after a new epoch has begun in `state`."""
        self._newest = (0, 0)
        self.rules_changed_index = 0
        self._depends_on_rules = False
        self.applied: Callable[[tuple[int, int], Entry, Outcome], None] = lambda _at, _by, _out: (
            None
        )
        """Called for each command that a user requested, with the index of its log entry and its
        zero-based position in that entry. Under load, one entry holds many commands.
        """
        self.launched: Callable[[tuple[int, int], Entry, Outcome, str], None] = (
            lambda _at, _entry, _outcome, _by: None
        )
        """Like `applied`, but for each launch and resource change that a framework requested.

        It also receives the user who runs the framework.
        """
        self.replaced: Callable[[int], None] = lambda _index: None
        """Called when another master's snapshot has replaced the entries up to this index."""
        self.before_snapshot: Callable[[], Callable[[], None]] = lambda: lambda: None
        """Called when a snapshot is captured. Returns a function that is called in another thread
        before it is written."""
        self.request_failed: Callable[[RecordInternalError, int], None] = lambda _record, _at: None
        """Called with a leader's record of an internal error, and the time of the record."""
        self.validate_seal: SealCheck = lambda _configuration, _is_final: None
        """Called before a change of members; see `ReplicationConfig.validate_seal`."""
        self.observers: list[Callable[[Entry], None]] = []
        """Called for each command that was not refused."""
        self.all_changed: Callable[[], None] = lambda: None
        """Called after a new epoch has begun, or a snapshot has replaced `state`."""
        self.failed: Callable[[str], None] = lambda _where: None
        """Called for each internal error, with the component that failed."""
        self.met_old_data: Callable[[], None] = lambda: None
        """Called before a command or a snapshot is used whose rules this release lacks."""

    def apply(self, index: int, data: bytes) -> Outcome:
        newest, position = self._newest
        if index == newest:  # One log entry can hold several commands.
            self._newest = (index, position + 1)
        else:
            self._newest = (index, 0)
        try:
            entry = command_from_bytes(data)
        except BadMessage as error:
            # All masters refuse it, so their states remain identical.
            log.error("command_unreadable", index=index, error=str(error))
            return refused(RefusalReason.UNREADABLE, str(error))
        if self.state.rules_version < OLDEST_DATA_VERSION and not may_begin_log(entry.command):
            self.met_old_data()
        epoch = self.state.epoch
        rules_version = self.state.rules_version
        try:
            outcome = apply(self.state, index, entry)
        except MemoryError:
            raise  # The error is local to this process, which applies the command after a restart.
        except Exception as error:
            outcome = self._refuse_failed(index, entry, error)
        self.clock.on_applied()
        if not isinstance(entry.command, AdoptRules | BeginEpoch):
            self._depends_on_rules = True
        elif self._depends_on_rules and self.state.rules_version != rules_version:
            self.rules_changed_index = index
        if isinstance(entry.command, AgeCredentials) and not isinstance(outcome, Refused):
            self.clock.on_outage_counted(entry.command.outage_ms)
        try:
            self._announce(index, entry, outcome, is_new_epoch=self.state.epoch != epoch)
        except Exception as error:
            # Listeners only display and record what happened, so the outcome stands.
            self.failed("announcing")
            log.critical("announcement_failed", index=index, exc_info=error)
        return outcome

    def _refuse_failed(self, index: int, entry: Entry, error: Exception) -> Refused:
        """Refuse a command that raised, as all masters do.

        See docs/decisions/0026-commands-that-fail.md.
        """
        what = type(entry.command).__name__
        self.failed("applying")
        log.critical("command_failed", index=index, command=what, by=entry.by, exc_info=error)
        detail = f"{what} caused an internal error and changed nothing (log entry {index})"
        return refused(RefusalReason.INTERNAL_ERROR, detail)

    def _announce(self, index: int, entry: Entry, outcome: Outcome, *, is_new_epoch: bool) -> None:
        if entry.by:
            self.applied(self._newest, entry, outcome)
        match entry.command:
            case LaunchTask() | LaunchGroup() | ConvertResources() as command:
                if command.framework_id:
                    by = owner_of_framework(self.state, command.framework_id)
                    self.launched(self._newest, entry, outcome, by)
            case _:
                pass
        self.history.applied(self.state, index, entry, outcome)
        if not isinstance(outcome, Refused):
            for observe in self.observers:
                observe(entry)
        if isinstance(entry.command, RecordInternalError):
            self.request_failed(entry.command, self.state.clock_ms)
        if is_new_epoch:
            self.all_changed()
            self.epoch_begun()

    def capture(self) -> CapturedRegistry:
        return CapturedRegistry(capture(self.state), self.before_snapshot())

    def restore(self, index: int) -> RestoredRegistry:
        def on_installed() -> None:
            if self.state.rules_version < OLDEST_DATA_VERSION:
                self.met_old_data()
            self._depends_on_rules = True
            self.clock.on_applied()
            self.replaced(index)
            self.history.ring.restart_at(index)
            self.all_changed()
            self.epoch_begun()

        return RestoredRegistry(self.state, index, on_installed)


class CapturedRegistry(Struct, frozen=True):
    """A captured snapshot of the registry.

    Attributes:
        before: Called before the first chunk, in the thread that writes the chunks.
    """

    snapshot: RegistrySnapshot
    before: Callable[[], None] = lambda: None

    def chunks(self) -> Iterator[bytes]:
        self.before()
        yield from snapshot_chunks(self.snapshot)


class RestoredRegistry:
    """A snapshot that is being installed.

    It replaces the contents of `state` in place, because other components hold references to it.
    """

    def __init__(self, state: RegistryState, index: int, on_installed: Callable[[], None]) -> None:
        self._state = state
        self._index = index
        self._on_installed = on_installed
        self._decoder = SnapshotDecoder()

    def take(self, chunk: bytes) -> None:
        try:
            self._decoder.take(chunk)
        except BadMessage as error:
            raise SnapshotUnreadable(f"of entry {self._index}: {error}") from error

    def install(self) -> None:
        assert self._decoder.is_complete, "the engine gives all that was captured"
        replace_all(self._state, self._decoder.state)
        self._on_installed()
