"""Attacks with an agent that was taken over, and with its token, on a real cluster."""

import asyncio
import json
from collections.abc import Iterator

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from trimast.auth.identity_directory import write_identity
from trimast.model.join_token import parse_token
from trimast.net.client.enrollment import join as enroll
from trimast.net.client.enrollment import load_or_create_key

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinedCluster]:
    """One master, and one agent."""
    cluster = JoinedCluster(tmp_path_factory.mktemp("untrusted"))
    try:
        _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        cluster.set_up("join", for_agents)
        yield cluster
    finally:
        cluster.close()


def only_agent(cluster: JoinedCluster) -> dict[str, str]:
    [row] = json.loads(cluster.run("agents", "--json"))
    return dict(row)


def test_an_agent_gets_more_work_only_when_an_operator_trusts_it(cluster: JoinedCluster) -> None:
    machine = cluster.machines[1]
    settings, log = machine / "agent" / "settings.toml", machine / "agent" / "log"
    before, honest = settings.read_text(), only_agent(cluster)["resources"]
    greedy = 'resources = "cpus:100000;mem:1000"\nattributes = "zone:secure"\n'
    settings.write_text(before + greedy)
    cluster.restart(machine, "agent")
    assert eventually(lambda: "cpus:100000" in only_agent(cluster)["distrusted"])
    believed = only_agent(cluster)
    assert believed["attributes"] == ""
    assert believed["resources"].partition(";")[0] == honest.partition(";")[0]
    assert "claims_not_trusted" in log.read_text()
    secure = ("--name", "secure", "--constraint", "zone=secure", "--", "true")
    remedy = f"trimast agent trust {believed['id']}"
    cluster.run("status", code=1)
    assert remedy in cluster.run("submit", *secure) + cluster.run("explain", "job", "secure")
    cluster.run("agent", "trust", believed["id"], "--resources", "cpus:3;mem:1000")
    some = only_agent(cluster)
    assert (some["resources"], some["attributes"]) == ("cpus:3;mem:1000", "")
    cluster.run("agent", "trust", believed["id"])
    cluster.run("job", "wait", "secure")
    assert "is healthy" in cluster.run("status")
    assert only_agent(cluster)["resources"] == "cpus:100000;mem:1000"
    settings.write_text(before)
    cluster.restart(machine, "agent")
    cluster.run("agent", "trust", believed["id"], "--resources", honest)
    assert eventually(lambda: only_agent(cluster)["resources"] == honest)
    assert eventually(lambda: only_agent(cluster)["distrusted"] == "no zone:secure")
    cluster.run("agent", "trust", believed["id"])


def test_an_agent_with_the_name_of_a_person_is_told_apart_in_the_logs(
    cluster: JoinedCluster,
) -> None:
    token, identity = parse_token(cluster.token("agent")), cluster.directory / "evil"
    enrolled = asyncio.run(enroll(token, load_or_create_key(identity), name="root"))
    write_identity(
        identity,
        authorities_pem=enrolled.authorities_pem,
        certificate_pem=enrolled.certificate_pem,
        masters=enrolled.masters,
    )
    at = ("--master", f"{cluster.address(cluster.machines[0])}:5050")
    refused = cluster.run("transfer-leader", *at, identity=identity, code=1)
    assert "agent root may not do this" in refused
    assert "  agent root  from 127." in cluster.run("audit", "--attempts")
    assert "a token for agents  enroll agent root" in cluster.run("audit")


def test_a_job_cannot_fill_the_disk_of_an_agent(cluster: JoinedCluster) -> None:
    machine = cluster.machines[1]
    settings = machine / "agent" / "settings.toml"
    before = settings.read_text()
    small = "sandbox_bytes_max = 10000000\ncontainer_disk_watch_interval_ms = 200"
    settings.write_text(before.replace("sandbox_bytes_max = 10737418240", small))
    cluster.restart(machine, "agent")
    flood = ("--", "sh", "-c", "head -c 30000000 /dev/zero > f; sleep 600")
    told = cluster.run("run", *flood, code=137)
    assert "exceeds quota (9.5MB); request more, as in --resources disk:256" in told
    settings.write_text(before)
    cluster.restart(machine, "agent")


def test_a_forgotten_agent_returns_at_a_new_address_without_help(cluster: JoinedCluster) -> None:
    master, machine = cluster.machines
    agent_id = only_agent(cluster)["id"]
    cluster.run("config", "set", "agent_retention_ms", "1s")
    cluster.run("config", "set", "agent_reregister_timeout_ms", "1s")
    cluster.kill(master)
    cluster.kill(machine, "agent")
    cluster.revive(master)
    assert eventually(lambda: json.loads(cluster.run("agents", "--json")) == [], 60)

    settings = machine / "agent" / "settings.toml"
    lost_address = "203.0.113.7"
    settings.write_text(settings.read_text().replace(cluster.address(machine), lost_address))
    with settings.open("a") as file:
        file.write("http_port = 0\n")  # Other tests may use the default port of 127.0.0.1.
    cluster.revive(machine, "agent")
    assert "hello" in cluster.run("run", "--", "echo", "hello")
    agent = only_agent(cluster)
    assert (agent["id"], agent["hostname"], agent["distrusted"]) == (agent_id, "127.0.0.1", "")
    assert "is healthy" in cluster.run("status")
