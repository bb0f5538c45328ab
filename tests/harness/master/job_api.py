"""A leader with jobs, as the services for jobs see it."""

import asyncio
from collections.abc import Callable, Collection
from types import SimpleNamespace
from typing import Any, NoReturn

from tests.harness.leader.job_cluster import JobCluster
from trimast.master.content.quorum import FileLost
from trimast.master.leader.effects import RespondToOperator
from trimast.master.leader.events import CommandRequested, LeaderEvent
from trimast.master.registry.request_outcomes import ClientRequest, RequestOutcome
from trimast.master.registry.requests import RecordOutcome
from trimast.master.server.change_watch import ChangeWatch
from trimast.net.client.http_peer import HttpPeer

REQUEST = 7


class JobEdge:
    """An adapter that connects the job routes to a `JobCluster`.

    Attributes:
        leader: None while this master follows.
        has_quorum: Whether others still follow this leader.
    """

    def __init__(self, cluster: JobCluster | None = None) -> None:
        self.cluster = cluster or JobCluster()
        if cluster is None:
            self.cluster.connect("a1")
        self.leader: Any = SimpleNamespace(
            state=self.cluster.leader.state,
            submit=self.cluster.feed,
            clock_ms=lambda: self.cluster.leader.state.clock_ms(self.cluster.now_ms),
        )
        self.audited: list[str] = []
        self.has_quorum = True
        self.changes = ChangeWatch(self.cluster.registry)
        self.cluster.on_applied = self.changes.on_applied

    async def execute(self, _leader: Any, event: Callable[[int], LeaderEvent]) -> RespondToOperator:
        """Pass an operator's request to the leader, and return its response."""
        effects = self.cluster.feed(event(REQUEST))
        await asyncio.sleep(0)
        [response] = [effect for effect in effects if isinstance(effect, RespondToOperator)]
        self.cluster.wait(30)
        return response

    async def record(self, _leader: Any, action: str) -> None:
        self.audited.append(action)

    async def record_outcome(
        self, leader: Any, request: ClientRequest, outcome: RequestOutcome
    ) -> RespondToOperator:
        command = RecordOutcome(outcome)
        return await self.execute(
            leader, lambda number: CommandRequested(number, command, client_request=request)
        )

    @property
    def leader_check(self) -> Any:
        """A fake `LeaderCheck`. If this master does not lead, m2 does."""
        m2 = SimpleNamespace(http="10.0.0.2:5050")

        async def is_confirmed() -> bool:
            return self.has_quorum

        return SimpleNamespace(
            leadership=SimpleNamespace(leader=self.leader),
            replicated_log=SimpleNamespace(
                status=lambda: SimpleNamespace(leader_id="m2"), applied_index=0
            ),
            is_confirmed=is_confirmed,
            directory=SimpleNamespace(
                own_id="m1", masters={}, find=lambda _id: m2, master_at=HttpPeer
            ),
        )


def hold_no_file(names: Collection[str]) -> NoReturn:
    """Respond like masters that have evicted all files."""
    raise FileLost(min(names))
