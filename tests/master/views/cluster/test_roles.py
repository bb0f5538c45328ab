"""Roles as a tree, with what they use."""

from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.leader.led_cluster import (
    AGENT,
    FRAMEWORK,
    FRAMEWORK_INFO,
    LINK,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_task,
)
from tests.harness.steps import finish_steps
from trimast.master.leader.events import AgentDisconnected
from trimast.master.registry.cluster.roles import SetRoles, change_from_fields
from trimast.master.registry.records import AgentState, TaskRecord
from trimast.master.views.cluster.role_warnings import validate_guarantees, validate_names
from trimast.master.views.cluster.roles import (
    RoleRow,
    offers_by_agent,
    ports_by_role,
    role_rows,
    shares_of_offers,
    shares_of_tasks,
    tasks_by_agent,
)
from trimast.master.views.registry_view import take_view
from trimast.model.command import CommandInfo
from trimast.model.ids import ExecutorId, TaskId
from trimast.model.resource_kind import Kind
from trimast.model.resources import NOTHING, Resources
from trimast.model.task import ExecutorInfo
from trimast.model.task_lifecycle import TaskState


def rows_of(cluster: LedCluster) -> dict[str, RoleRow]:
    return {row.settings.name: row for row in role_rows(cluster.registry, cluster.leader.state)}


def a_cluster_with(role: str) -> LedCluster:
    """A task of the role runs, and another one could."""
    cluster = LedCluster()
    cluster.agent_connects()
    cluster.framework_subscribes(info=replace(FRAMEWORK_INFO, roles=(role,)))
    cluster.running_task()
    cluster.next_offer()
    return cluster


def test_a_role_has_what_those_below_it_use() -> None:
    rows = rows_of(a_cluster_with("eng/ml"))
    for row in (rows["eng"], rows["eng/ml"]):
        assert (str(row.allocated), str(row.offered)) == ("cpus:1;mem:512", "cpus:1;mem:512")
        assert row.all_frameworks == {FRAMEWORK}
    assert (rows["eng"].frameworks, rows["eng/ml"].frameworks) == ([], [FRAMEWORK])


def test_idle_reservations_are_consumed_and_used_ones_count_once() -> None:
    cluster = a_cluster_with("eng/ml")
    cluster.registry.reserved[AGENT] = Resources.of({"cpus(eng)": 1_500, "mem(db)": 64_000})
    cluster.registry.used[AGENT] = Resources.of({"cpus(eng)": 1_000, "mem": 512_000})
    rows = rows_of(cluster)
    assert str(rows["eng"].reserved) == "cpus:1.5"
    assert str(rows["eng"].consumed) == "cpus:1.5;mem:512"
    assert str(rows["db"].consumed) == "mem:64"


def test_roles_are_a_tree_with_their_settings() -> None:
    cluster = LedCluster()
    for name in ("a/b", "a-b", "a"):
        cluster.set_role(name, limit="cpus:5")
    rows = role_rows(cluster.registry, None)
    assert [row.settings.name for row in rows] == ["a", "a/b", "a-b"]
    assert {(str(row.settings.limit), row.settings.set_by) for row in rows} == {("cpus:5", "alice")}


def test_waiting_jobs_are_counted_for_their_role() -> None:
    cluster = JobCluster()
    cluster.connect("a1")
    cluster.submit(name="runs", role="eng")
    cluster.submit(name="waits", role="eng/ml", cpus=99)
    rows = rows_of(cluster)
    assert (rows["eng"].waiting_jobs, rows["eng/ml"].waiting_jobs) == (1, 1)


def test_tasks_of_a_removed_framework_still_count_for_its_role() -> None:
    cluster = a_cluster_with("eng")
    cluster.registry.complete_framework(cluster.registry.frameworks[FRAMEWORK])
    assert str(rows_of(cluster)["eng"].allocated) == "cpus:1;mem:512"


def test_tasks_on_unreachable_agents_do_not_count() -> None:
    cluster = a_cluster_with("eng")
    cluster.feed(AgentDisconnected(LINK))
    cluster.wait(40_000)
    assert rows_of(cluster)["eng"].allocated == NOTHING


CORE = Resources.of({"cpus": 1000})


def a_record(name: str, role: str, resources: Resources = CORE) -> TaskRecord:
    info = replace(a_task(), task_id=TaskId(name), resources=resources)
    return TaskRecord(FRAMEWORK, info, 1, 0, role=role)


def with_executor(record: TaskRecord) -> TaskRecord:
    executor = ExecutorInfo(ExecutorId("e"), command=CommandInfo("e"), resources=CORE)
    return replace(record, info=replace(record.info, executor=executor))


def test_the_resources_of_a_role_include_ports() -> None:
    port = Resources.of({"cpus": 1000}, {"ports": [(31000, 31001)]})
    tasks = [a_record("a", "web"), a_record("b", "web", port), a_record("c", "db")]
    both = Resources.of({"cpus": 2000}, {"ports": [(31000, 31001)]})
    assert shares_of_tasks(tasks) == {"web": both, "db": CORE}


def test_an_executor_counts_once_and_a_finished_task_not_at_all() -> None:
    tasks = [with_executor(a_record("a", "web")), with_executor(a_record("b", "web"))]
    ended = replace(a_record("c", "web"), state=TaskState.FINISHED)
    assert shares_of_tasks([*tasks, ended]) == {"web": CORE.times(3)}


def test_tasks_and_offers_are_found_by_agent() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.next_offer()
    view = take_view(cluster.leader.state)
    assert finish_steps(tasks_by_agent(view)) == {AGENT: view.tasks}
    assert offers_by_agent(view) == {AGENT: list(view.offers)}
    assert shares_of_offers(view.offers) == {"*": view.offers[0].resources}


def test_ports_are_counted_for_a_role_and_those_above() -> None:
    cluster = a_cluster_with_agent_and_framework()
    view = take_view(cluster.leader.state)
    ports = Resources.of({}, {"ports": [(31000, 31001), (31005, 31005)]})
    view.tasks[:] = [a_record("a", "eng/web", ports), a_record("b", "eng", ports)]
    assert finish_steps(ports_by_role(view)).used == {"eng/web": 3, "eng": 6}


def test_ports_of_executors_and_of_reservations_are_counted() -> None:
    def reserved(first: int, last: int) -> Resources:
        return Resources.of({}, {Kind("ports", "web").text: [(first, last)]})

    view = take_view(a_cluster_with_agent_and_framework().leader.state)
    executor = ExecutorInfo(ExecutorId("e"), command=CommandInfo("e"), resources=reserved(1, 1))
    tasks = [a_record(name, "web", reserved(port, port)) for name, port in (("a", 2), ("b", 3))]
    view.tasks[:] = [replace(each, info=replace(each.info, executor=executor)) for each in tasks]
    view.reserved[AGENT] = reserved(1, 8)
    ports = finish_steps(ports_by_role(view))
    assert (ports.used, ports.reserved, ports.idle) == ({"web": 3}, {"web": 8}, {"web": 5})


def test_other_ranges_and_unreachable_tasks_add_no_ports() -> None:
    cluster = a_cluster_with_agent_and_framework()
    task = a_record("a", "web", Resources.of({}, {"ports": [(1, 2)], "vlans": [(1, 2)]}))
    for state, expected in ((AgentState.ACTIVE, {"web": 2}), (AgentState.UNREACHABLE, {})):
        cluster.registry.agents[AGENT] = replace(cluster.registry.agents[AGENT], state=state)
        view = take_view(cluster.leader.state)
        view.tasks[:] = [task]
        assert finish_steps(ports_by_role(view)).used == expected


def limit(text: str, **more: object) -> SetRoles:
    return change_from_fields("*", {"limit": text, **more})


def test_a_limit_for_something_that_no_agent_has_is_a_mistake() -> None:
    registry = a_cluster_with_agent_and_framework().registry
    assert validate_names(registry, limit("cpu:3")) == "no agent has cpu, only cpus, mem"
    assert validate_names(registry, limit("cpus:3")) is None
    assert validate_names(registry, limit("cpu:3", force=True)) is None
    assert validate_names(LedCluster().registry, limit("cpu:3")) is None, "nobody knows yet"
    for rule in ("job_max", "user_limit"):
        assert validate_names(registry, change_from_fields("/", {rule: "gpu:2"}))


def test_a_guarantee_of_a_role_includes_those_below_it() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.set_role("eng", guarantee="cpus:1")
    cluster.set_role("eng/ml", guarantee="cpus:1")
    registry = cluster.registry
    assert validate_guarantees(registry, change_from_fields("ops", {"guarantee": "cpus:1"})) is None
    more = change_from_fields("eng/web", {"guarantee": "cpus:1.5"})
    assert validate_guarantees(registry, more) == (
        "the guarantees of all roles add up to cpus:2.5, but the agents have only cpus:2;mem:1024"
    )


def test_excessive_guarantees_stop_neither_forced_nor_unrelated_changes() -> None:
    cluster = a_cluster_with_agent_and_framework()
    forced = change_from_fields("ops", {"guarantee": "cpus:100", "force": True})
    assert validate_guarantees(cluster.registry, forced) is None
    cluster.set_role("ops", guarantee="cpus:100")
    assert validate_guarantees(cluster.registry, change_from_fields("ops", {"weight": 2})) is None
