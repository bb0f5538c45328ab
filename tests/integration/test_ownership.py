"""An administrator meets the work of another user, who then leaves."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster, response_to
from tests.harness.conditions import eventually


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinedCluster]:
    cluster = JoinedCluster(tmp_path_factory.mktemp("ownership"), in_process=True)
    try:
        _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        cluster.set_up("join", for_agents)
        yield cluster
    finally:
        cluster.close()


def test_an_update_of_another_users_job_must_name_that_user(
    cluster: JoinedCluster, tmp_path: Path
) -> None:
    cluster.log_in("mal", "developer")
    cluster.run("submit", "--name", "web", "--service", "--count", "0", "--", "true", user="mal")
    job_file = tmp_path / "web.toml"
    job_file.write_text('name = "web"\nservice = true\ncount = 0\ncommand = "false"\n')
    assert "--owner mal" in cluster.run("submit", str(job_file), code=1)
    cluster.run("submit", "--owner", "mal", str(job_file))
    cluster.run("job", "rollback", "web", "--to", "1")
    job = json.loads(cluster.run("job", "show", "web", "--json"))["job"]
    assert (job["owner"], job["version"]) == ("mal", 3)


def test_what_a_revoked_user_leaves_is_reported_until_it_is_really_gone(
    cluster: JoinedCluster, tmp_path: Path
) -> None:
    master, agent = cluster.machines
    cluster.log_in("dev", "developer")
    (tmp_path / "value").write_text("hunter2")
    cluster.run("secret", "set", "PW", "--file", str(tmp_path / "value"), user="dev")
    cluster.run("submit", "--name", "nightly", "--cron", "@yearly", "--", "true", user="dev")
    service = ("--name", "db", "--service", "--volume", "v:data:1M", "--secret", "PW")
    cluster.run("submit", *service, "--", "sh", "-c", "touch data/rows; exec sleep 600", user="dev")
    assert eventually(lambda: any(agent.rglob("rows")))

    cluster.run("revoke", "user", "dev")
    status, _ = cluster.begin("status", "--json").communicate()
    [problem] = json.loads(status)["problems"]
    assert "trimast handover dev --to" in problem["remedy"]
    metrics = f"master {cluster.address(master)}:5050 /metrics"
    assert "trimast_master_orphans 2.0" in response_to(cluster, "admin", metrics)[1]

    destroy = ("revoke", "user", "dev", "--cancel", "--destroy-volumes")
    cluster.kill(agent, "agent")
    report = cluster.run(*destroy, "--timeout", "1", code=1)
    assert "volumes of dev: v (" in report
    assert "left secrets of dev: PW" in report

    cluster.revive(agent, "agent")
    cluster.run(*destroy)
    assert json.loads(cluster.run("volume", "list", "--json")) == []
    assert not any(agent.rglob("rows"))
    cluster.run("status")
