"""The services of a user who leaves continue under another user, with their secrets and data."""

import json
import os
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can run tasks as others"),
]


@pytest.fixture
def cluster() -> Iterator[JoinedCluster]:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        directory.chmod(0o755)  # Tasks have other users.
        with closing(JoinedCluster(directory, separates_users=True, in_process=True)) as cluster:
            _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
            (directory / "store").mkdir()
            cluster.agent_settings["result_stores"] = [f"file://{directory}/store"]
            cluster.set_up("join", for_agents)
            cluster.log_in("dev", "developer")
            cluster.log_in("bob", "developer")
            yield cluster


def deploy(cluster: JoinedCluster, user: str, name: str, version: str, *options: str) -> None:
    """Submit a service that adds its user to a private file, and prints all that it has got."""
    upload = cluster.directory / "version"
    upload.write_text(version)
    command = "umask 77; mkdir -p data/d; whoami >> data/d/log; echo $KEY $(cat data/d/log version)"
    job_file = cluster.directory / "job.toml"
    job_file.write_text(
        f'name = "{name}"\ncommand = "{command}; exec sleep 600"\nservice = true\ncpus = 0.1\n'
        'secrets = ["KEY"]\n[update]\nmin_healthy_time = "1s"\n'
    )
    cluster.run("submit", str(job_file), "--file", str(upload), *options, user=user)


def wait_for_output(cluster: JoinedCluster, user: str, name: str, line: str) -> None:
    def has_line() -> bool:
        with cluster.begin("logs", name, user=user) as process:
            output, _ = process.communicate()
        return line in output

    assert eventually(has_line, within_s=30), cluster.run("logs", name, user=user)


def test_the_new_owner_takes_over_although_machines_fail(cluster: JoinedCluster) -> None:
    agent = cluster.machines[1]
    value = cluster.directory / "value"
    value.write_text("key")
    cluster.run("secret", "set", "KEY", "--file", str(value), user="dev")
    deploy(cluster, "dev", "db", "v1", "--volume", "db:data")
    deploy(cluster, "dev", "web", "v1", "--count", "2")
    wait_for_output(cluster, "dev", "db", "key dev v1")
    wait_for_output(cluster, "dev", "web", "key dev v1")
    assert "admin" in cluster.run("handover", "dev", "--to", "bob", user="bob", code=1)

    cluster.kill(agent, "agent")
    assert cluster.run("handover", "dev", "db", "--to", "bob") == "db now belongs to bob\n"
    cluster.restart_leader()
    cluster.revive(agent, "agent")
    wait_for_output(cluster, "bob", "db", "key dev v1")
    assert "bob" in cluster.run("logs", "db", user="dev", code=1)
    assert "bob" in cluster.run("job", "scale", "db", "2", user="dev", code=1)
    for user, error in (("dev", "belongs to bob"), ("bob", "trimast job restart")):
        with cluster.begin("task", "exec", "db.0", "--", "true", user=user) as process:
            assert error in process.communicate()[1]

    cluster.run("revoke", "user", "dev")
    assert cluster.run("handover", "dev", "--to", "bob") == "web now belongs to bob\n"
    wait_for_output(cluster, "bob", "web", "key bob v1")
    cluster.run("job", "scale", "web", "3", user="bob")
    deploy(cluster, "bob", "db", "v2", "--volume", "db:data")
    wait_for_output(cluster, "bob", "db", "key dev bob v2")
    cluster.run("job", "rollback", "db", user="bob")
    wait_for_output(cluster, "bob", "db", "key dev bob bob v1")
    assert cluster.run("task", "exec", "db.0", "--", "whoami", user="bob") == "bob\n"
    assert [row["user"] for row in json.loads(cluster.run("volume", "list", "--json"))] == ["bob"]
    assert "hand over jobs of dev to bob: db" in cluster.run("audit")
    cluster.run("revoke", "user", "bob", "--cancel", "--destroy-volumes")
    assert not any(agent.glob("**/volumes/roles/*/*"))


def test_stored_results_stay_readable_and_new_ones_are_stored(cluster: JoinedCluster) -> None:
    submit = ("submit", "--wait", "--results", f"file://{cluster.directory}/store", "--name")
    script = (
        "--outputs",
        "who",
        "--",
        "sh",
        "-c",
        "whoami | tee who; grep -q bob who || [ {} = 0 ]",
    )
    cluster.run(*submit, "parts", "--count", "2", "--retries", "0", *script, user="dev", code=1)
    with cluster.begin("handover", "dev", "parts", "--to", "bob") as process:
        assert "left grants of dev" in process.communicate()[1]
    cluster.run("revoke", "user", "dev")
    cluster.run("job", "retry", "parts", user="bob")
    cluster.run("job", "wait", "parts", user="bob")
    reader = ("--input-from", "parts", "--", "sh", "-c", "cat $(find -L . -name who | sort)")
    cluster.run(*submit, "sum", *reader, user="bob")
    cluster.kill(cluster.machines[1], "agent")
    assert cluster.run("logs", "sum", user="bob").split() == ["dev", "bob"]
    assert "dev" in cluster.run("logs", "parts.0", user="bob")
