"""Agents keep the newest backup, from which a cluster returns after the loss of all masters."""

import json
import shutil
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.clients.url_opener import opener_for
from tests.harness.cluster.joined_cluster import RECOVERY_KEY, TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from trimast.auth.own_identity import OwnIdentity
from trimast.net.client.http_peer import HttpPeer

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[JoinedCluster]:
    with closing(JoinedCluster(tmp_path, in_process=True)) as cluster:
        yield cluster


def backups_on(agent: Path) -> list[Path]:
    return sorted((agent / "agent/data/backups").glob("*.backup"))


def put_backup(identity: Path, address: str) -> int:
    peer = HttpPeer(f"{address}:5051", OwnIdentity(identity))
    request = urllib.request.Request(str(peer.url("/backups/x_1_1.backup")), b"x", method="PUT")
    with pytest.raises(urllib.error.HTTPError) as refusal:
        opener_for(peer).open(request, timeout=60)
    with refusal.value:
        return refusal.value.code


def test_the_recovery_key_and_one_agent_restore_the_cluster(cluster: JoinedCluster) -> None:
    root = cluster.directory
    printed = cluster.set_up("init", "--cluster", "prod")
    (root / "key").write_text(RECOVERY_KEY.findall(printed)[0])
    key = ("--key-file", str(root / "key"))
    cluster.log_in("alice", "developer")
    (root / "password").write_text("hunter2")
    cluster.run("secret", "set", "PASSWORD", "--file", str(root / "password"), user="alice")
    cluster.set_up("join", TOKEN.findall(printed)[1])
    lost, agent = cluster.machines
    assert eventually(lambda: "ago, on the agent " in cluster.run("status"))
    assert "Note" not in cluster.run("status").partition("Last backup")[2]
    [backup] = backups_on(agent)
    assert b"alice" not in backup.read_bytes()
    for identity in (root / "users/admin/prod", agent / "agent/identity"):
        assert put_backup(identity, cluster.address(agent)) == 403
    assert put_backup(lost / "master/identity", cluster.address(agent)) == 507  # It has no digest.
    assert backups_on(agent) == [backup]

    cluster.kill(lost)
    shutil.rmtree(lost)
    found = cluster.run("backup", "--find", "--dir", str(agent))
    assert found.splitlines()[0] == str(backup)
    assert f"({cluster.address(agent)})" in found
    assert "origin       authenticated" in cluster.run("backup", "--check", str(backup), *key)
    cluster.machines.append(first := root / "restored")
    where = ("--dir", str(first), "--address", cluster.address(first))
    printed = cluster.run("init", "--restore", str(backup), *key, *where, user="new")
    cluster.run("login", "--address", cluster.address(first), user="alice")
    assert "PASSWORD" in cluster.run("secret", "list", user="alice")
    assert "PASSWORD" in cluster.run("audit", "--by", "alice", user="new")

    here = ("--dir", str(agent), "--address", cluster.address(agent))
    cluster.run("join", TOKEN.findall(printed)[1], *here, user="new")
    assert backups_on(agent) == [backup]
    assert eventually(lambda: "active" in cluster.run("agents", user="new"))
    assert "unchanged" in cluster.run("audit", "--verify", user="new")
    cluster.run("hold", "release", "--yes", user="new")
    assert eventually(lambda: len(backups_on(agent)) == 1 and backups_on(agent) != [backup])
    checked = cluster.run("backup", "--check", str(backups_on(agent)[0]), *key)
    assert "origin       authenticated" in checked


def test_a_new_key_replaces_the_backups_on_all_agents(cluster: JoinedCluster) -> None:
    cluster.set_up("init")
    for _ in range(4):
        cluster.set_up("join", cluster.token("agent"))
    agents = cluster.machines[1:]
    assert eventually(lambda: sum(map(len, map(backups_on, agents))) == 3)
    absent = next(agent for agent in agents if backups_on(agent))
    [other] = [agent for agent in agents if not backups_on(agent)]
    listed = f"({cluster.address(absent)})"
    assert eventually(
        lambda: listed in cluster.run("backup", "--find", "--dir", str(other), code=1)
    )
    cluster.kill(absent, "agent")

    before = {path for agent in agents for path in backups_on(agent)}
    key_file = cluster.directory / "key"
    key_file.write_text(RECOVERY_KEY.findall(cluster.run("backup", "--new-key"))[0])
    assert eventually(lambda: bool(backups_on(other)))
    cluster.revive(absent, "agent")
    assert eventually(lambda: not any(path.exists() for path in before))
    checked = cluster.run(
        "backup", "--check", str(backups_on(other)[0]), "--key-file", str(key_file)
    )
    assert "origin       authenticated" in checked
    assert len(json.loads(cluster.run("status", "--json"))["backup"]["holders"]) == 3
