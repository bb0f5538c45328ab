"""Users who only run job commands, which use HTTP, keep their certificates current."""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from trimast.auth.identity_directory import FORMER_MASTERS_FILE, masters_in, write_masters

FIND_LEADER = """
import asyncio, random
from trimast.net.grpc.leader_finder import LeaderFinder

async def main():
    finder = LeaderFinder(["{host}:5052"], random=random.Random())
    await finder.find(30)
    await finder.close()

asyncio.run(main())
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinedCluster]:
    cluster = JoinedCluster(tmp_path_factory.mktemp("renewal"))
    try:
        cluster.set_up("init", "--cluster", "prod")
        cluster.log_in("ann", "developer")
        yield cluster
    finally:
        cluster.close()


@pytest.mark.long
def test_job_commands_follow_a_rotation(cluster: JoinedCluster) -> None:
    cluster.run("tls", "rotate")
    cluster.run("jobs", user="ann")
    cluster.run("tls", "rotate")
    cluster.run("submit", "--", "true", user="ann")
    cluster.run("tls", "rotate")
    assert len(json.loads(cluster.run("jobs", "--json", user="ann"))) == 1


@pytest.mark.long
def test_a_job_command_renews_an_expired_certificate(cluster: JoinedCluster) -> None:
    [certificate] = (cluster.directory / "users" / "ann").glob("*/cert.pem")
    cluster.let_expire(certificate.parent)
    expired = certificate.read_bytes()
    cluster.run("jobs", user="ann")
    renewed = certificate.read_bytes()
    assert renewed != expired
    cluster.run("jobs", user="ann")
    assert certificate.read_bytes() == renewed


@pytest.mark.long
def test_the_list_of_masters_renews_a_certificate_or_reports_the_error(
    cluster: JoinedCluster,
) -> None:
    login = cluster.directory / "users" / "ann" / "prod"
    cluster.let_expire(login)
    [master] = json.loads(cluster.run("masters", "--json", user="ann"))  # Without log lines.
    assert master["leading"]
    cluster.let_expire(login)
    cluster.run("revoke", "user", "ann")
    error = cluster.run("masters", user="ann", code=1)
    assert "user ann has expired" in error
    assert "log in again" in error


@pytest.mark.long
def test_an_unused_login_is_renewed_by_masters_that_have_joined_since(tmp_path: Path) -> None:
    with closing(JoinedCluster(tmp_path)) as cluster:
        for_masters, _ = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        for _ in range(2):
            cluster.set_up("join", for_masters)
        first = cluster.machines[0]
        login = tmp_path / "users/admin/prod"
        stale = masters_in(login)
        assert list(stale) == ["m1"]
        assert eventually(lambda: len(masters_in(first / "master/identity")) == 3)
        cluster.kill(first)

        cluster.let_expire(login)
        cluster.run("jobs")
        for machine in cluster.machines[:2]:
            host = cluster.address(machine)
            write_masters(login, stale)
            cluster.run("jobs", "--master", f"{host}:5050")
            write_masters(login, stale)
            (login / FORMER_MASTERS_FILE).unlink()
            cluster.python(FIND_LEADER.format(host=host), user="admin")
