"""The state machine of a simulated replica: keeps all commands, and checks their order."""

from typing import TYPE_CHECKING

from tests.simulation.raft.commands import CapturedCommands, RestoredCommands
from tests.simulation.raft.ledger import Violation

if TYPE_CHECKING:
    from tests.simulation.raft.world import World


class RecordedState:
    """A state machine that records its commands.

    Attributes:
        is_astray: its state differs from that of the others.
        starts: counts starts and crashes of the replica.
    """

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self.is_astray = False
        self.starts = 0
        self.begin_state()

    def begin_state(self) -> None:
        self.state: list[bytes] = []
        self.latest: dict[bytes, bytes] = {}
        self._index_applied = 1
        self._commands_at_index: list[bytes] = []

    @property
    def applied_index(self) -> int:
        raise NotImplementedError

    def apply(self, index: int, command: bytes) -> object:
        if index != self._index_applied:
            self._check_entry()
            self._index_applied = index
            self._commands_at_index = []
        self._commands_at_index.append(command)
        self.state.append(command + b"?" if self.is_astray else command)
        self._note_latest(command)
        return len(self.state)

    def _note_latest(self, command: bytes) -> None:
        key, colon, _ = command.partition(b":")
        if colon:
            self.latest[key] = command

    def capture(self) -> CapturedCommands:
        """R11: a snapshot is the state after all entries up to its index."""
        self._check_entry()
        index = self.applied_index
        if not self.is_astray and self.state != self.world.ledger.fold(index):
            raise Violation(f"{self.name} captures something else than the entries up to {index}")
        self.world.ledger.captures += 1
        return CapturedCommands(self.state)

    def restore(self, index: int) -> RestoredCommands:
        starts = self.starts

        def install(commands: list[bytes]) -> None:
            assert self.starts == starts
            if commands != self.world.ledger.fold(index):
                raise Violation(f"{self.name} restores something else than entries up to {index}")
            if len(commands) < len(self.state):
                raise Violation(f"{self.name} goes back to entry {index}")
            if self.state:
                self.world.ledger.installs.append((self.name, index))
            self.state = commands
            self.latest = {}
            for command in commands:
                self._note_latest(command)
            self._index_applied = index
            self._commands_at_index = []

        return RestoredCommands(install)

    def _check_entry(self) -> None:
        """R5: no two replicas apply different entries at one index."""
        if self._commands_at_index:
            commands = tuple(self._commands_at_index)
            first = self.world.ledger.applied.setdefault(self._index_applied, commands)
            if first != commands:
                raise Violation(f"{self.name} applied another entry {self._index_applied}")
