"""The leader sends the addresses of a service to the agents that follow it."""

from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, UncheckedCluster, an_agent
from tests.harness.leader.service_addresses import WEB, a_service, report
from trimast.master.leader.effects import LeaderEffect, SendOrder
from trimast.master.leader.liveness.followers import Followers
from trimast.master.leader.services.routing import ADDRESSES_MAX, SCANNED_MAX, SENT_MAX
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.jobs.records import StopReason
from trimast.model.agent_link import FollowServices, RouteService
from trimast.model.ids import AgentId
from trimast.model.jobs.uses import ServiceUse

USE = ServiceUse("web")


def follow(cluster: JobCluster, agent_id: str, *uses: ServiceUse) -> None:
    link = cluster.leader.state.agents.link_of[AgentId(agent_id)]
    cluster.feed(FollowServices(link.link_id, uses))


def routes_in(cluster: JobCluster, effects: list[LeaderEffect]) -> list[tuple[str, list[str]]]:
    """Return the receiver and the hosts of each order."""
    links = cluster.leader.state.agents.links
    return [
        (links[effect.link_id].agent_id, [text.split(":")[0] for text in effect.order.addresses])
        for effect in effects
        if isinstance(effect, SendOrder) and isinstance(effect.order, RouteService)
    ]


def a_followed_service() -> JobCluster:
    cluster = a_service()
    report(cluster, 0)
    report(cluster, 1)
    cluster.connect("client", an_agent(cpus=0.1))
    follow(cluster, "client", USE)
    [(_, hosts)] = routes_in(cluster, cluster.wait(10))
    assert sorted(hosts) == ["10.0.0.1", "10.0.0.2"]
    return cluster


def test_an_instance_leaves_the_table_while_it_is_stopped() -> None:
    cluster = a_followed_service()
    assert not routes_in(cluster, cluster.wait(3_000))
    cluster.decide(StopInstances(WEB, (0,), StopReason.MOVED))
    [(_, hosts)] = routes_in(cluster, cluster.wait(10))
    assert (len(hosts), cluster.killed) == (1, {"web.0.0"})


def test_the_instances_of_a_lost_agent_leave_the_table() -> None:
    cluster = a_followed_service()
    cluster.disconnect(AgentId("a1"))
    assert routes_in(cluster, cluster.wait(20_000)) == [("client", ["10.0.0.2"])]


def test_the_service_of_another_owner_has_no_addresses_unless_it_was_handed_over() -> None:
    cluster = a_followed_service()
    index = cluster.job("web").index
    follow(cluster, "a1", ServiceUse("web", "ann", index - 1))
    follow(cluster, "a2", ServiceUse("web", "ann", index))
    counts = {agent: len(hosts) for agent, hosts in routes_in(cluster, cluster.wait(10))}
    assert counts == {"a1": 0, "a2": 2}


def test_the_leader_forgets_what_no_agent_follows() -> None:
    cluster = a_followed_service()
    follow(cluster, "a1", USE)
    follow(cluster, "a1")
    cluster.disconnect(AgentId("client"))
    cluster.wait(2_000)
    assert replace(cluster.leader.state.traffic.followers, sweep_ms=0) == Followers()


def test_agents_get_different_parts_of_a_large_service() -> None:
    cluster = UncheckedCluster()
    count = SCANNED_MAX + 10
    cluster.connect("a1", an_agent(cpus=count, mem_mib=count, ports=(31_000, 32_000)))
    cluster.submit(name="web", service=True, count=count, ports=1, memory=1)
    cluster.settle(300)
    for number in range(10):
        follow(cluster, cluster.connect(f"client{number}"), USE)
    orders = [effect.order for effect in cluster.wait(50) if isinstance(effect, SendOrder)]
    tables = [order.addresses for order in orders if isinstance(order, RouteService)]
    assert set(map(len, tables)) == {ADDRESSES_MAX}
    assert len(set().union(*tables)) == count


def test_among_1000_agents_a_change_reaches_only_those_that_use_the_service() -> None:
    cluster = UncheckedCluster()
    cluster.connect("server", an_agent(ports=(31_000, 31_009)))
    for name in ("web", "other"):
        cluster.submit(name=name, service=True, ports=1)
    cluster.run("other.0.0")
    agents = [cluster.connect(f"a{number}") for number in range(1_000)]
    users = agents[: 2 * SENT_MAX + 1]
    for agent_id in agents[:500]:
        follow(cluster, agent_id, USE if agent_id in users else ServiceUse("other"))
    cluster.wait(200)
    cluster.run("web.0.0")
    assert routes_in(cluster, cluster.wait(1_500)) == [(agent_id, ["host"]) for agent_id in users]
