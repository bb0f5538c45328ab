"""Remembers which classes of each role cannot start, until something happens that may help them."""

from msgspec import Struct, field

from trimast.master.leader.scheduler.memory.need_tree import TreeSearch
from trimast.master.leader.scheduler.memory.needs import Need
from trimast.model.ids import AgentId, JobName

QuotaLeft = dict[tuple[str, str], int]
"""The thousandths that a role may still use, by kind of quota and resource. Absent is unlimited."""


class Search(Struct):
    """The search for the first job of a role that can start.

    Attributes:
        position: The position of the `AgentIndex` when the search began.
        quota: What the role's quotas allowed in its last turn.
        tried_holders: The jobs with a reservation that could not start.
        is_over_quota: Whether all that was ruled out waits for a quota, or None if nothing was.
        wasted_checks: The cost of the turns that have run out of time.
        is_outdated: Whether room or quota has been freed since the search began.
        released: The agents on which reserved room has been released since then.
        watched: The unmet needs that a change elsewhere can meet on an unchanged agent: those of
            gangs, and those that lack quota.
    """

    position: int
    quota: QuotaLeft
    classes: TreeSearch = field(default_factory=TreeSearch)
    tried_holders: set[JobName] = field(default_factory=set)
    is_over_quota: bool | None = None
    wasted_checks: int = 0
    is_outdated: bool = False
    released: set[AgentId] = field(default_factory=set)
    watched: list[Need] = field(default_factory=list)


class Searches(Struct):
    """The searches of all roles, and the roles that sleep until a quota grows.

    Invariants:
        - No wakeup is lost: an outdated search is followed by a new one.

    Attributes:
        for_room: The searches for a job that can start on free resources.
        for_offers: The searches for a job that can start on unused offers, in the order of turns.
        over_quota: The roles whose jobs all wait for a quota, with what it last allowed them.
        behind_gang: The roles whose next job waits until the start of a large gang is decided.
        woken_at: The position of the `AgentIndex` at which all roles were last woken.
    """

    for_room: dict[str, Search] = field(default_factory=dict)
    for_offers: dict[str, TreeSearch] = field(default_factory=dict)
    over_quota: dict[str, QuotaLeft] = field(default_factory=dict)
    behind_gang: dict[str, None] = field(default_factory=dict)
    woken_at: int = 0

    def forget(self, role: str) -> None:
        self.over_quota.pop(role, None)
        self.for_room.pop(role, None)
        self.behind_gang.pop(role, None)
