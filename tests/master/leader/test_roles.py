"""Limits bind roles with all below them, and all who use resources there."""

import dataclasses

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.led_cluster import FRAMEWORK, FRAMEWORK_INFO, ONE_CORE, STREAM, a_task
from tests.harness.leader.operator_conversions import ask
from trimast.master.leader.effects import RescindOffer, RespondToOperator
from trimast.master.leader.events import OffersDeclined, OffersRevived, OffersSuppressed
from trimast.master.leader.roles import validate_role_limits
from trimast.master.registry.cluster.roles import RoleChange, SetRoles
from trimast.master.registry.jobs.records import JobState
from trimast.master.registry.records import AgentState
from trimast.master.views.frameworks.offer_reasons import reasons
from trimast.master.views.jobs.explanations import explanation
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.operation import OperationKind
from trimast.model.refusal import Refused
from trimast.model.resource_syntax import Quantities, Quantity
from trimast.model.resources import Resources

ENG = replace(FRAMEWORK_INFO, roles=("eng/ml",))


def cores(number: int) -> Quantities:
    return Quantities((Quantity("cpus", number * 1_000),))


def a_cluster(*changes: RoleChange, agents: int = 1) -> JobCluster:
    cluster = JobCluster()
    cluster.decide(SetRoles(changes))
    for number in range(1, agents + 1):
        cluster.connect(f"a{number}", an_agent(cpus=4, mem_mib=4096))
    return cluster


def test_an_offer_is_cut_to_what_the_roles_above_may_use() -> None:
    cluster = a_cluster(RoleChange("eng", limit=cores(3)), agents=2)
    cluster.framework_subscribes(info=ENG)
    [offer] = cluster.offers_within(100)
    assert (offer.role, offer.resources.scalar_milli("cpus")) == ("eng/ml", 3_000)
    cluster.accept(a_task(), offers=[offer.offer_id])
    assert [each.resources.scalar_milli("cpus") for each in cluster.offers_within(2_000)] == [2_000]
    state = cluster.leader.state
    lines = reasons(state, FRAMEWORK, {}, cluster.now_ms)
    assert lines == ["There are no agents."]


def test_jobs_start_only_within_the_limit_and_say_why_they_wait() -> None:
    cluster = a_cluster(RoleChange("eng", limit=cores(3)), agents=2)
    cluster.submit(name="a", role="eng/a", count=9)
    cluster.submit(name="b", role="eng/b", count=9)
    assert len(cluster.all_running) == 3
    why = "\n".join(explanation(cluster.leader.state, cluster.job("b")))
    assert "role eng uses 3 of 3 cpus" in why
    while cluster.all_running:
        assert len(cluster.all_running) <= 3
        cluster.end(cluster.all_running[0], wait_ms=2_000)
    assert (cluster.state("a"), cluster.state("b")) == (JobState.DONE, JobState.DONE)


def test_instances_that_start_together_do_not_exceed_a_limit() -> None:
    cluster = a_cluster(RoleChange("eng", limit=cores(3)), agents=2)
    cluster.submit(role="eng", count=4, gang=True)
    cluster.wait(3_000)
    assert cluster.all_running == []
    cluster.decide(SetRoles((RoleChange("eng", limit=cores(4)),)))
    cluster.wait(3_000)
    assert len(cluster.all_running) == 4


def a_role_at_its_limit_loses_an_agent() -> tuple[JobCluster, AgentId]:
    cluster = a_cluster(RoleChange("eng", limit=cores(2)), agents=2)
    cluster.submit(role="eng", count=2, lost_after="1s")
    [lost] = {agent_id for agent_id, tasks in cluster.running.items() if tasks}
    cluster.disconnect(lost)
    cluster.wait(cluster.settings.agent_timeout_ms + 5_000)
    assert cluster.registry.agents[lost].state is AgentState.UNREACHABLE
    return cluster, lost


def test_lost_tasks_do_not_count_so_that_others_can_replace_them() -> None:
    cluster, lost = a_role_at_its_limit_loses_an_agent()
    assert len(cluster.all_running) == 4
    cluster.elect("m2")
    [other] = cluster.running.keys() - {lost}
    cluster.connect(other, an_agent(cpus=4))
    cluster.wait(2_000)
    held = cluster.leader.state.ledger.held
    assert [*held.values()] == [{"eng": Resources.of({"cpus": 2_000, "mem": 200_000})}]


def test_a_lower_limit_takes_back_the_newest_offers() -> None:
    cluster = a_cluster(agents=2)
    cluster.framework_subscribes(info=ENG)
    offers = cluster.offers_within(100)
    assert len(offers) == 2
    effects = cluster.decide(SetRoles((RoleChange("eng", limit=cores(4)),)))
    rescinded = [each.offer_id for each in effects if isinstance(each, RescindOffer)]
    assert rescinded == [offers[1].offer_id]


def test_a_limit_below_what_is_used_must_be_forced() -> None:
    cluster = a_cluster()
    cluster.submit(role="eng/ml", count=2)
    change = SetRoles((RoleChange("eng", limit=cores(1)),))
    [response] = cluster.decide(change)
    assert isinstance(response, RespondToOperator)
    assert isinstance(response.outcome, Refused)
    assert response.outcome.detail.startswith("eng uses 2 cpus, which is more than 1; ")
    cluster.decide(replace(change, is_forced=True))
    cluster.end("job.0.0")
    cluster.submit(name="next", role="eng/ml")
    assert cluster.all_running == ["job.1.0"]
    cluster.end("job.1.0", wait_ms=2_000)
    assert cluster.all_running == ["next.0.0"]


def test_a_framework_has_offers_filters_and_a_backoff_for_each_of_its_roles() -> None:
    cluster = a_cluster(agents=2)
    both = replace(FRAMEWORK_INFO, roles=("a", "b"), capabilities=frozenset({"MULTI_ROLE"}))
    cluster.framework_subscribes(info=both)
    offers = cluster.offers_within(100)
    assert [offer.role for offer in offers] == ["a", "b"]
    cluster.feed(OffersSuppressed(STREAM, ("a",)))
    cluster.feed(OffersDeclined(STREAM, tuple(each.offer_id for each in offers), refuse_ms=9_000))
    assert {offer.role for offer in cluster.offers_within(3_000)} == {"b"}
    cluster.feed(OffersRevived(STREAM, ("a",)))
    assert "a" in {offer.role for offer in cluster.offers_within(3_000)}


def test_one_role_cannot_starve_another_by_priorities() -> None:
    cluster = a_cluster()
    cluster.submit(name="many", role="a", count=1_000, priority=100)
    cluster.submit(name="one", role="b", priority=-100)
    cluster.end(cluster.all_running[0])
    assert cluster.state("one") is JobState.RUNNING


@pytest.mark.parametrize(
    ("fields", "refuse_ms"),
    [({"image": "busybox"}, 0), ({}, 5_000), ({}, 0)],
    ids=["images", "commands", "commands, with the rest always on offer"],
)
def test_frameworks_get_their_share_beside_a_long_queue_of_jobs(
    fields: dict[str, str], refuse_ms: int
) -> None:
    cluster = a_cluster()
    cluster.submit(name="many", count=1_000, **fields)
    cluster.framework_subscribes()
    launched = 0
    for number in range(20):
        for offer in cluster.offers_within(100):
            if offer.resources.covers(ONE_CORE):
                launched += 1
                cluster.accept(a_task(TaskId(f"t{number}")), offers=[offer.offer_id])
            else:
                cluster.feed(OffersDeclined(STREAM, (offer.offer_id,), refuse_ms=refuse_ms))
        cluster.end(cluster.all_running[0], wait_ms=0)
    assert launched == 2, "half of the cores"


def test_instances_of_jobs_do_not_take_the_place_of_a_frameworks_task() -> None:
    cluster = a_cluster(RoleChange("ops", guarantee=cores(3)))
    cluster.settings = dataclasses.replace(cluster.settings, preempt=True)
    cluster.elect("m2")
    cluster.connect("a1", an_agent(cpus=4))
    cluster.framework_subscribes()
    offer = cluster.next_offer(100)
    cluster.accept(a_task(), offers=[offer.offer_id])
    cluster.submit(role="ops", count=9)
    cluster.wait(200_000)
    assert (len(cluster.all_running), cluster.killed) == (4, set()), (
        "one of them is the framework's"
    )


def test_a_role_below_its_guarantee_gets_room_from_those_above_theirs() -> None:
    cluster = a_cluster(RoleChange("ops", guarantee=cores(2)))
    cluster.settings = dataclasses.replace(cluster.settings, preempt=True)
    cluster.elect("m2")
    cluster.connect("a1", an_agent(cpus=4))
    cluster.submit(name="lender", role="eng", count=9, retries=9)
    assert len(cluster.all_running) == 4, "nobody else wants what is kept"
    cluster.submit(name="owner", role="ops", count=9, retries=9)
    stopped = set[str]()
    for _ in range(100):
        cluster.wait(5_000)
        stopped |= cluster.killed
        cluster.end(*cluster.killed)
    running = [JobName(task_id.partition(".")[0]) for task_id in cluster.all_running]
    assert sorted(running) == ["lender", "lender", "owner", "owner"]
    assert len(stopped) == 2, "nothing is stopped in vain"


@pytest.mark.parametrize(("limit", "is_valid"), [(0, False), (1, True)])
def test_a_limit_may_equal_what_the_role_has_reserved(limit: int, is_valid: bool) -> None:
    cluster = a_cluster()
    ask(cluster, OperationKind.RESERVE)
    command = SetRoles((RoleChange("db", limit=cores(limit)),))
    assert (validate_role_limits(cluster.leader.state, command) is None) is is_valid
