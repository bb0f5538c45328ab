"""Masters count agents that cannot reach the leader."""

import asyncio
from types import SimpleNamespace
from typing import Any

import grpc.aio
import pytest

from trimast.auth.principal import ANYBODY, Principal
from trimast.master.server import partitioned_agents
from trimast.master.server.partitioned_agents import (
    AGENTS_MAX,
    REPORT_TTL_S,
    PartitionedAgents,
    partitioned_agent,
)
from trimast.model.access import FULL_ACCESS
from trimast.model.identity import IdentityKind


class Clock:
    now_s = 100.0

    def __call__(self) -> float:
        return self.now_s


def test_an_agent_counts_once_for_the_leader_it_cannot_reach() -> None:
    agents = PartitionedAgents(Clock())
    for agent, leader_id in (("a1", "m1"), ("a2", "m1"), ("a1", "m1"), ("a3", "m2")):
        agents.record(agent, leader_id)
    assert [agents.count(leader_id) for leader_id in ("m1", "m2", "m3")] == [2, 1, 0]


def test_old_reports_of_agents_expire() -> None:
    clock = Clock()
    agents = PartitionedAgents(clock)
    agents.record("a1", "m1")
    agents.record("a2", "m1")
    clock.now_s += REPORT_TTL_S / 2
    agents.record("a1", "m1")
    clock.now_s += REPORT_TTL_S / 2
    assert agents.count("m1") == 1


def test_remembered_agents_are_limited() -> None:
    agents = PartitionedAgents(Clock())
    for number in range(AGENTS_MAX + 10):
        agents.record(str(number), "m1")
    assert agents.count("m1") == AGENTS_MAX


def test_agents_with_certificates_report_only_about_themselves() -> None:
    agent = Principal(IdentityKind.AGENT, "a1", None)
    client = Principal(IdentityKind.USER, "alice", FULL_ACCESS)
    found = [partitioned_agent(principal, "a2") for principal in (agent, client, ANYBODY)]
    assert found == ["a1", "", "a2"]
    assert partitioned_agent(agent, "") == ""


def test_other_masters_are_asked_with_the_certificate_of_this_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    seen: list[tuple[str, object]] = []

    def opened(address: str, identity: object) -> grpc.aio.Channel:
        seen.append((address, identity))
        return grpc.aio.insecure_channel(address)

    monkeypatch.setattr(partitioned_agents, "open_channel", opened)
    masters = {
        name: SimpleNamespace(grpc=f"127.0.0.1:{port}") for name, port in (("m1", 1), ("m2", 2))
    }
    directory = SimpleNamespace(own_id="m1", masters=masters, identity="certificate")
    leader_check: Any = SimpleNamespace(directory=directory)
    assert asyncio.run(partitioned_agents._find_better_connected(leader_check, 0)) == ""
    assert seen == [("127.0.0.1:2", "certificate")]


@pytest.mark.parametrize(
    ("checks", "transfers"),
    [
        (["m2", "m2"], ["m2"]),
        (["m2", "m3", "m3"], ["m3"]),
        (["m2", "", "m2"], []),
        (["m2", None, "m2"], []),
        (["m2", "m2", None, "m2"], ["m2"]),
        (["m2", "m2", "m2"], ["m2"]),
    ],
)
def test_each_transfer_needs_two_consecutive_checks_that_find_the_same_follower(
    checks: list[str | None], transfers: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A check finds a better-connected follower, or none (""), or no agent is missing (None)."""
    remaining = list(checks)
    targets: list[str] = []

    def has_missing_agents(leader: object) -> bool:
        if not remaining:
            raise asyncio.CancelledError
        if remaining[0] is None:
            remaining.pop(0)
            return False
        return True

    async def find(leader_check: object, reached: int) -> str | None:
        return remaining.pop(0)

    async def transfer(replicated_log: object, to: str, cause: object) -> SimpleNamespace:
        targets.append(to)
        return SimpleNamespace(value="transferred")

    monkeypatch.setattr(partitioned_agents, "CHECK_EVERY_S", 0)
    monkeypatch.setattr(partitioned_agents, "_has_missing_agents", has_missing_agents)
    monkeypatch.setattr(partitioned_agents, "_find_better_connected", find)
    monkeypatch.setattr(partitioned_agents, "transfer_leadership", transfer)
    leader = SimpleNamespace(state=SimpleNamespace(agents=SimpleNamespace(link_of={})))
    leadership = SimpleNamespace(leader=leader)
    leader_check: Any = SimpleNamespace(leadership=leadership, replicated_log=None)
    admission: Any = SimpleNamespace(backlog=0)
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(partitioned_agents.transfer_when_partitioned(leader_check, admission))
    assert targets == transfers
