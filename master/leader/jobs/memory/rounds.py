"""Remembers how far placement has come in the queue of each role."""

from dataclasses import dataclass, field
from typing import Final

from trimast.model.ids import JobName

SKIPPED_AGAIN_MAX: Final = 100
"""A round that has skipped more jobs than this finishes before they are tried again."""


QuotaLeft = dict[tuple[str, str], int]
"""The thousandths that a role may still use, by kind of quota and resource. Absent is unlimited."""


@dataclass(slots=True)
class Round:
    """One pass over the queue of a role.

    Attributes:
        skipped: The jobs that could not start.
        is_over_quota: Whether all of them wait for a quota.
        is_outdated: Whether something has changed that may help them.
    """

    began_ms: int
    skipped: set[JobName] = field(default_factory=set)
    is_over_quota: bool = True
    is_outdated: bool = False


@dataclass(slots=True)
class Rounds:
    """The unfinished round of each role, and the roles that sleep until a quota grows.

    Invariants:
        - No wakeup is lost: after `wake`, every job that the role's round has skipped is tried
          again, at once or in the next round.

    Attributes:
        over_quota: The roles whose jobs all wait for a quota, with what it last allowed them.
        woken_at: The position of the `AgentIndex` at which all roles were last woken.
    """

    over_quota: dict[str, QuotaLeft] = field(default_factory=dict)
    woken_at: int = 0
    _unfinished: dict[str, Round] = field(default_factory=dict)

    def resume(self, role: str, now_ms: int) -> Round:
        """Return the unfinished round of a role, or begin one."""
        return self._unfinished.setdefault(role, Round(now_ms))

    def end(self, role: str) -> None:
        """Let the role's next turn begin at the head of its queue."""
        self._unfinished.pop(role, None)

    def wake(self, role: str) -> None:
        """Note that the jobs which the role's round has skipped may be able to start now."""
        self.over_quota.pop(role, None)
        current = self._unfinished.get(role)
        if current is None:
            return
        if len(current.skipped) > SKIPPED_AGAIN_MAX:
            # If every change restarted a long round, it would never reach the end of the queue.
            current.is_outdated = True
        else:
            self.end(role)

    def forget(self, role: str) -> None:
        self.over_quota.pop(role, None)
        self.end(role)
