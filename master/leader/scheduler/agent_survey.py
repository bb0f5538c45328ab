"""Sums up what agents can do for a job, so that an explanation can examine them in batches."""

from collections.abc import Iterable
from typing import Final

from msgspec import Struct, field

from trimast.master.leader.liveness.availability import Unavailability
from trimast.master.leader.scheduler.feasibility import (
    UnschedulableReason,
    count_fitting,
    count_placeable,
    unschedulable_reason,
)
from trimast.master.leader.scheduler.room import Room
from trimast.model.ids import AgentId
from trimast.model.jobs.info import JobInfo

NAMED_MAX: Final = 3
"""The most agents that one line of an explanation names."""


class UnableAgents(Struct):
    """The agents that cannot run an instance for one reason.

    Attributes:
        examples: The first agents. One more than `NAMED_MAX` shows that the list is incomplete.
        distrusted: The first agents that are not trusted with what they claim.
    """

    count: int = 0
    examples: list[Room] = field(default_factory=list)
    distrusted: list[Room] = field(default_factory=list)

    def add(self, room: Room) -> None:
        self.count += 1
        if len(self.examples) <= NAMED_MAX:
            self.examples.append(room)
        if room.agent.distrusted and len(self.distrusted) < NAMED_MAX:
            self.distrusted.append(room)


class AgentSurvey:
    """The agents that have been compared with a job.

    Attributes:
        able: The agents that can run an instance now.
        placeable: The number of instances that can start now.
        possible: The number of instances that the agents could run if they were ready and idle.
    """

    def __init__(self, job: JobInfo, rooms: Iterable[Room] = ()) -> None:
        self.job: Final = job
        self.able: set[AgentId] = set()
        self.unable: dict[UnschedulableReason | Unavailability, UnableAgents] = {}
        self.placeable = 0
        self.possible = 0
        for room in rooms:
            self.add(room)

    @property
    def is_empty(self) -> bool:
        return not self.able and not self.unable

    @property
    def is_hopeless(self) -> bool:
        """Whether there are agents, and none of them can ever run the job."""
        if self.able or not self.unable:
            return False
        return all(reason.is_permanent for reason in self.unable)

    def add(self, room: Room) -> None:
        job = self.job
        reason = unschedulable_reason(job, room)
        if reason is None:
            self.able.add(room.agent_id)
            self.placeable += count_placeable(job, room, job.count)
        else:
            self.unable.setdefault(reason, UnableAgents()).add(room)
        if reason is None or not reason.is_permanent:
            self.possible += count_fitting(job, room.total, job.policy.max_per_agent or job.count)
