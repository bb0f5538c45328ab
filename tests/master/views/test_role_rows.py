"""Roles as a tree, with what they use."""

from msgspec.structs import replace

from master.leader.events import AgentDisconnected
from master.views.role_rows import RoleRow, role_rows
from tests.master.job_cluster import JobCluster
from tests.master.led_cluster import AGENT, FRAMEWORK, FRAMEWORK_INFO, LINK, LedCluster
from trimast.model.resources import NOTHING, Resources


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
