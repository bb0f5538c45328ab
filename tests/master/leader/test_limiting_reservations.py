"""A client that is no operator cannot reserve most of the cluster."""

import pytest
from msgspec.structs import replace

from master.leader.effects import LogOperation
from master.leader.events import CommandRequested, FrameworkSubscribed, OffersAccepted
from master.leader.limiting_reservations import KINDS_MAX
from master.leader.settings import LeaderSettings
from master.presence.frameworks import StreamId
from master.registry.access.identities import GrantAccess
from tests.master.led_cluster import AGENT_INFO, FRAMEWORK, FRAMEWORK_INFO, STREAM, LedCluster
from tests.master.registry.access.commands import FOUND
from trimast.framework.reserving import reserve
from trimast.model.access import Grant, Level
from trimast.model.agent_link import LinkId
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.operation import Operation, OperationKind
from trimast.model.resource_kind import Kind
from trimast.model.resources import Resources


def faults_of_reserving(
    level: Level,
    *cpus: float,
    is_enrolled: bool = True,
    percent: int = 50,
    holds_log: bool = False,
) -> list[str]:
    """Another framework of the client reserves on each of two agents, which have 2 CPUs each."""
    cluster = LedCluster(settings=LeaderSettings(client_reserved_percent_max=percent))
    cluster.feed(CommandRequested(1, FOUND))
    cluster.feed(CommandRequested(1, GrantAccess("c2", Grant(level))))
    info = replace(FRAMEWORK_INFO, roles=("greedy",), principal="c2")
    effects = []
    for number in range(1, len(cpus) + 1):
        stream_id, framework_id = StreamId(number), FrameworkId(f"f{number}")
        cluster.feed(
            FrameworkSubscribed(stream_id, framework_id, info, by="c2", is_enrolled=is_enrolled)
        )
        cluster.agent_connects(AgentId(f"a{number}"), link_id=LinkId(number), info=AGENT_INFO)
    offers = cluster.offers_within(1_000)
    assert len(offers) == len(cpus)
    cluster.holds_log = holds_log
    for amount, offer in zip(cpus, offers, strict=True):
        stream = cluster.leader.state.frameworks.stream_of[offer.framework_id]
        step = reserve("greedy", cpus=amount, principal="c2")
        effects += cluster.feed(
            OffersAccepted(stream.stream_id, (offer.offer_id,), (step,), refuse_ms=60_000)
        )
    effects += cluster.release_log()
    return [each.error for each in effects if isinstance(each, LogOperation) and each.error]


@pytest.mark.parametrize("holds_log", [False, True])
def test_a_client_can_reserve_half_of_what_all_agents_have(holds_log: bool) -> None:
    assert faults_of_reserving(Level.DEVELOPER, 1, 1, holds_log=holds_log) == []
    [fault] = faults_of_reserving(Level.DEVELOPER, 1.5, 1, holds_log=holds_log)
    assert fault == (
        "c2 has reserved 1.5 cpus on all agents, and the limit is 2, so it cannot reserve 1 more"
    )


def test_the_limit_is_a_setting_and_does_not_hold_for_others() -> None:
    assert faults_of_reserving(Level.DEVELOPER, 2, 2, percent=100) == []
    assert faults_of_reserving(Level.OPERATOR, 2, 2) == []
    assert faults_of_reserving(Level.DEVELOPER, 2, 2, is_enrolled=False) == []


def faults_of_labels(*labels: str) -> list[str]:
    """A framework of the client reserves a little for each label, on one agent."""
    cluster = LedCluster()
    cluster.feed(CommandRequested(1, FOUND))
    cluster.feed(CommandRequested(1, GrantAccess("c2", Grant(Level.DEVELOPER))))
    info = replace(FRAMEWORK_INFO, roles=("greedy",), principal="c2")
    cluster.feed(FrameworkSubscribed(STREAM, FRAMEWORK, info, by="c2", is_enrolled=True))
    cluster.agent_connects()
    kinds = (Kind("mem", "greedy", "c2", (("label", label),)) for label in labels)
    steps = tuple(
        Operation(OperationKind.RESERVE, Resources.of({kind.text: 1_000})) for kind in kinds
    )
    effects = cluster.feed(OffersAccepted(STREAM, (cluster.next_offer().offer_id,), steps, 0))
    return [each.error for each in effects if isinstance(each, LogOperation) and each.error]


def test_a_client_cannot_cut_an_agent_into_thousands_of_pieces() -> None:
    [fault] = faults_of_labels(*map(str, range(KINDS_MAX + 1)))
    assert fault == ("c2 has 200 different reservations and volumes on a1, and 200 are allowed")


def test_labels_of_reservations_have_a_limit() -> None:
    [fault] = faults_of_labels("x" * 9_000, "x" * 10_000)
    assert fault == "its role, labels and path have more than 10000 characters"
