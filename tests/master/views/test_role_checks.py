"""Settings that cannot hold now are refused, unless somebody insists."""

from master.registry.roles import SetRoles, change_from_fields
from master.views.role_checks import fault_of_guarantees, fault_of_names
from tests.master.led_cluster import LedCluster, a_cluster_with_agent_and_framework


def limit(text: str, **more: object) -> SetRoles:
    return change_from_fields("*", {"limit": text, **more})


def test_a_limit_for_something_that_no_agent_has_is_a_mistake() -> None:
    registry = a_cluster_with_agent_and_framework().registry
    assert fault_of_names(registry, limit("cpu:3")) == "no agent has cpu, only cpus, mem"
    assert fault_of_names(registry, limit("cpus:3")) is None
    assert fault_of_names(registry, limit("cpu:3", force=True)) is None
    assert fault_of_names(LedCluster().registry, limit("cpu:3")) is None, "nobody knows yet"


def test_a_guarantee_of_a_role_includes_those_below_it() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.set_role("eng", guarantee="cpus:1")
    cluster.set_role("eng/ml", guarantee="cpus:1")
    registry = cluster.registry
    assert fault_of_guarantees(registry, change_from_fields("ops", {"guarantee": "cpus:1"})) is None
    more = change_from_fields("eng/web", {"guarantee": "cpus:1.5"})
    assert fault_of_guarantees(registry, more) == (
        "the guarantees of all roles add up to cpus:2.5, but the agents have only cpus:2;mem:1024"
    )
