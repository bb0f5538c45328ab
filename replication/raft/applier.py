"""Applies committed entries in order, and reports the results to their proposers."""

from collections.abc import Callable
from typing import Final

from trimast.replication.config import ReplicationConfig
from trimast.replication.membership import Configuration
from trimast.replication.observer import LogObserver
from trimast.replication.raft.proposals import Proposals
from trimast.replication.state_machine import StateMachine
from trimast.replication.storage import entry
from trimast.replication.storage.wal import Wal

_TIME_BUDGET_S: Final = 0.01
"""The time budget of one step, after which no further entry is applied, so heartbeats can run."""


class StateMachineRaised(Exception):
    """`apply` or an outcome listener raised an exception, which is a bug."""


class Applier:
    """Passes committed entries to the state machine.

    Attributes:
        applied_index: The index of the last entry whose commands were applied.
    """

    def __init__(
        self,
        config: ReplicationConfig,
        *,
        state_machine: StateMachine,
        wal: Wal,
        proposals: Proposals,
        observer: LogObserver,
        applied_index: int,
        now_s: Callable[[], float],
        on_entry: Callable[[int, int], None],
    ) -> None:
        """Create the applier.

        Args:
            on_entry: Called with the index and the size in bytes of each applied entry.
        """
        self._commands_max = config.apply_batch_commands_max
        self._state_machine = state_machine
        self._wal = wal
        self._proposals = proposals
        self._observer = observer
        self._now_s = now_s
        self._on_entry = on_entry
        self.applied_index = applied_index
        self.entries_committed = 0
        self.commands_committed = 0

    @property
    def applied_term(self) -> int | None:
        return self._wal.term_at(self.applied_index)

    def run(self, settled_index: int, *, number: int) -> Configuration | None:
        """Apply entries up to `settled_index`, the seal of configuration `number`, or the budget.

        Returns:
            The next configuration if its seal was applied, otherwise None.
        """
        commands_left = self._commands_max
        ends_s = self._now_s() + _TIME_BUDGET_S
        while self.applied_index < settled_index and commands_left > 0:
            index = self.applied_index + 1
            found = self._wal.entry_at(index)
            assert found is not None, f"entry {index} is not in the log"
            payload = found[0][1:]
            sealed = entry.unpack_seal(payload, index, found[2])
            commands = [] if sealed else entry.unpack(payload)
            self._apply(index, commands)
            commands_left -= max(1, len(commands))
            self._on_entry(index, len(payload))
            if sealed is not None and sealed.number > number:
                assert sealed.number == number + 1, "a configuration was skipped"
                return sealed
            if self._now_s() >= ends_s:
                break
        return None

    def _apply(self, index: int, commands: list[bytes]) -> None:
        proposals = self._proposals.take(index)
        for at, command in enumerate(commands):
            try:
                result = self._state_machine.apply(index, command)
                if proposals:
                    self._proposals.committed(proposals[at], index, result)
            except Exception as error:
                raise StateMachineRaised(f"at entry {index}: {error!r}") from error
        self.applied_index = index
        self.entries_committed += 1
        self.commands_committed += len(commands)
        self._observer.commands_committed(len(commands))
