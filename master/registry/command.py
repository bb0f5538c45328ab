"""Base of all commands of the registry: each has a rule, words for people, and a version."""

from typing import ClassVar, Final

from master.registry.jobs.budget import JobBudget
from master.registry.outcome import Outcome
from master.registry.state import RegistryState
from trimast.model.value import Value

ALONE: Final = 1_000_000
"""The weight of a command that shares its log entry with no other."""


class Commit(Value):
    """Where and when a command was committed.

    Attributes:
        index: of its entry in the log, which it may share with others. It is the fence of what the
            command launches: unique together with the id of a task, but not alone.
        at_ms: wall clock of the leader. Only tokens end by it; otherwise for display.
        by: the client that has asked for it; "" if no client has.
        budget: how many jobs there may be; None is without limit.
        is_enrolled: see `Entry`.
    """

    index: int
    at_ms: int
    by: str
    budget: JobBudget | None = None
    is_enrolled: bool = False


class Command(Value, tag=True):
    """A change of the replicated state.

    A subclass is defined beside the rules of its subject. Its name and the order of its fields are
    its format in the log.
    """

    SINCE: ClassVar[int] = 1
    """The first command version that has this command: see `versions.py`."""

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        """Change the state, or refuse to, from whatever state there is.

        Every master must come to the same result: no clock, no randomness, no I/O.
        """
        raise NotImplementedError

    def __str__(self) -> str:
        """What it does, for the audit log and for `trimast recover`."""
        raise NotImplementedError

    @property
    def since(self) -> int:
        return self.SINCE

    @property
    def weight(self) -> int:
        """How long it takes to apply, in units of about 0.1 ms."""
        return 1


class Entry(Value):
    """A command as it stands in the log.

    Attributes:
        epoch: in which the leader decided; for `BeginEpoch`, the last epoch it knew.
        at_ms, by, budget: as in `Commit`.
        is_enrolled: `by` is a client with a certificate, so the registry has its permissions, and
            they are checked again when the command is applied. Others, like users of the leader's
            machine, may do all that the leader has let them do.
    """

    epoch: int
    at_ms: int
    command: Command
    by: str = ""
    is_enrolled: bool = False
    budget: JobBudget | None = None
