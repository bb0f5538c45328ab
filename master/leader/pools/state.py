"""The leader's in-memory state of pools. A new leader starts without it."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec
from msgspec import Struct

from trimast.master.leader.agents.state import AgentSessions
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.failure_memory import FailureMemory
from trimast.master.leader.results.state import Retention
from trimast.master.leader.results.transfers import Transfers
from trimast.master.leader.scheduler.memory.agent_index import Capacity
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.model.ids import AgentId, JobName


class UnstoredResults(NamedTuple):
    """The jobs with results that only one machine has, and when to list them again."""

    jobs: list[str]
    expires_ms: int


class Demand(Struct):
    """The result of comparing the waiting instances with all machines.

    Attributes:
        since_ms: Since when each job has had waiting instances that a pool could run.
        awaited: The requested machines that each job waits for.
        wanted: The machines on which waiting instances would run.
        new: The number of machines that each pool lacks.
        first_job: The first job for which each pool lacks machines.
    """

    since_ms: dict[JobName, int] = msgspec.field(default_factory=dict)
    awaited: dict[JobName, list[AgentId]] = msgspec.field(default_factory=dict)
    wanted: set[AgentId] = msgspec.field(default_factory=set)
    new: Counter[str] = msgspec.field(default_factory=Counter)
    first_job: dict[str, JobName] = msgspec.field(default_factory=dict)


@dataclass(eq=False)
class Pools(LeaderContext):
    """The progress of the leader's work on pools.

    Attributes:
        demand: The result of the last complete round.
        steps: The rest of the current round. Each step yields its cost.
        next_demand: The result of the current round so far.
        unexamined: The machines that the current round has yet to examine.
        began_ms: When this leader first looked at the pools.
        now_ms: When it last did.
        round_began_ms: When the current or last round began.
        serving: The number of pending and active machines of each pool.
        requesting: The pools with a proposed request.
        moving: The machines with a proposed command.
        hooks: The machines whose hook is running, by pool.
        retries: For machines whose release has failed, the number of failures and the next attempt.
        idle_since_ms: Since when each machine has been neither used nor wanted.
        unstored: The jobs whose results keep each idle machine, and when to look again.
        abilities: The capacity of the last agent of each pool.
        requested: The number of machines that this leader has named.
    """

    sessions: AgentSessions
    jobs: JobScheduler
    retention: Retention
    transfers: Transfers
    failures: FailureMemory
    demand: Demand = field(default_factory=Demand)
    steps: Iterator[int] | None = None
    next_demand: Demand = field(default_factory=Demand)
    unexamined: list[AgentId] = field(default_factory=list)
    began_ms: int | None = None
    now_ms: int = 0
    round_began_ms: int = 0
    serving: Counter[str] = field(default_factory=Counter)
    requesting: set[str] = field(default_factory=set)
    moving: set[AgentId] = field(default_factory=set)
    hooks: dict[str, set[AgentId]] = field(default_factory=dict)
    retries: dict[AgentId, tuple[int, int]] = field(default_factory=dict)
    idle_since_ms: dict[AgentId, int] = field(default_factory=dict)
    unstored: dict[AgentId, UnstoredResults] = field(default_factory=dict)
    abilities: dict[str, Capacity] = field(default_factory=dict)
    requested: int = 0
