"""A cluster with certificates loses all masters, and is restored at another address."""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import RECOVERY_KEY, TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from tests.harness.programs.s3_server import BUCKET, flaky_s3
from trimast.auth.identity_directory import write_private
from trimast.cli.machines import directories
from trimast.cli.machines.startup import start
from trimast.local.processes import identify_process
from trimast.stores.result_store import Bucket

pytestmark = pytest.mark.timeout(400)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[JoinedCluster]:
    cluster = JoinedCluster(tmp_path, in_process=True)
    yield cluster
    cluster.close()


def started_pids(ledger: Path) -> list[int]:
    return [int(line) for line in ledger.read_text().split()] if ledger.exists() else []


def submit_sleeper(cluster: JoinedCluster, name: str, *options: str) -> int:
    """Submit a job that notes each of its starts, and return the pid of the first."""
    ledger = cluster.directory / name
    command = ("sh", "-c", f"trap 'exit 0' USR1; echo $$ >> {ledger}; sleep 600 & wait")
    cluster.run("submit", "--name", name, "--cpus", "0.1", *options, "--", *command)
    assert eventually(lambda: bool(started_pids(ledger)))
    return started_pids(ledger)[0]


def held(cluster: JoinedCluster) -> set[tuple[str, str]]:
    rows = json.loads(cluster.run("hold", "list", "--json", user="new"))["rows"]
    return {(row["action"], row["name"]) for row in rows}


def test_a_cluster_is_restored_at_another_address(cluster: JoinedCluster) -> None:
    root = cluster.directory
    printed = cluster.set_up("init", "--cluster", "prod")
    (root / "key").write_text(RECOVERY_KEY.findall(printed)[0] + "\n")
    key = ("--key-file", str(root / "key"))
    for_masters, for_agents = TOKEN.findall(printed)
    cluster.set_up("join", for_agents)
    lost, old_agent = cluster.machines
    for user in ("alice", "mallory"):
        cluster.log_in(user, "developer")
    cluster.run("revoke", "user", "mallory")
    kept = submit_sleeper(cluster, "kept", "--service")
    finished = submit_sleeper(cluster, "finished", "--lost-after", "never")
    once = submit_sleeper(cluster, "once", "--at-most-once")
    (root / "input").write_text("from a file")
    waiting = ("--name", "waiting", "--after", "finished", "--file", str(root / "input"))
    cluster.run("submit", *waiting, "--cpus", "0.1", "--", "cp", "input", str(root / "output"))
    assert eventually(lambda: any((lost / "master/backups").glob("prod-*.backup")))
    backup = root / "prod.backup"
    cluster.run("backup", "--out", str(backup))
    assert "intact" in cluster.run("backup", "--check", str(backup), *key)
    if age := shutil.which("age"):
        subprocess.run([age, "-d", "-i", root / "key", "-o", root / "plain", backup], check=True)
        assert "intact" in cluster.run("backup", "--check", str(root / "plain"))

    # The backup knows none of this.
    os.kill(once, signal.SIGUSR1)
    cluster.run("job", "wait", "once")
    cluster.run("job", "cancel", "finished")
    assert eventually(lambda: identify_process(finished) is None)
    cluster.set_up("join", for_agents)
    cluster.set_up("join", for_masters)
    new_agent, unknown_master = cluster.machines[2:]
    cluster.log_in("bob", "developer")
    submit_sleeper(cluster, "newer", "--count", "2", "--max-per-agent", "1")
    assert eventually(lambda: len(started_pids(root / "newer")) == 2)
    newer = started_pids(root / "newer")
    for machine in (lost, unknown_master):
        cluster.kill(machine)

    cluster.machines.append(first := root / "restored")
    where = ("--dir", str(first), "--address", cluster.address(first))
    printed = cluster.run("init", "--restore", str(backup), *key, *where, user="new")
    assert "is its master m2-" in printed  # m2 has joined after the backup.
    assert "Keep the lost masters from starting" in printed
    assert "revoked after the backup are valid again" in printed
    for_masters, for_agents = TOKEN.findall(printed)
    for agent in (old_agent, new_agent):
        here = ("--dir", str(agent), "--address", cluster.address(agent))
        cluster.run("join", for_agents, *here, user="new")
    assert "again" in cluster.run("run", "--cpus", "0.1", "--", "echo", "again", user="new")
    assert "restore the cluster from the backup" in cluster.run("audit", user="new")

    at_first = ("login", "--address", cluster.address(first))
    cluster.run(*at_first, user="alice")
    assert "kept" in cluster.run("jobs", user="alice")
    for user in ("mallory", "bob"):
        assert "ask an administrator for a token" in cluster.run(*at_first, user=user, code=1)

    for number in (1, 2):
        cluster.machines.append(machine := root / f"master-{number}")
        here = ("--dir", str(machine), "--address", cluster.address(machine))
        cluster.run("join", for_masters, *here, user="new")
    for machine in (lost, unknown_master):
        start(directories.machine(machine, "master"))  # Against all advice.
    assert len(json.loads(cluster.run("masters", "--json", user="new"))) == 3
    cluster.kill(first)
    expected = {
        ("kill", "newer.0.0"),
        ("kill", "newer.1.0"),
        ("none", "once"),
        ("rerun", "finished"),
        ("rerun", "waiting"),
        ("resume", "kept"),
    }
    assert eventually(lambda: held(cluster) == expected, every_s=0.5), held(cluster)
    assert "trimast hold list" in cluster.run("explain", "job", "finished", user="new")
    assert "--yes" in cluster.run("hold", "release", user="new", code=2)
    assert all(map(identify_process, newer))
    assert started_pids(root / "finished") == [finished]

    cluster.run("hold", "release", "--yes", user="new")
    assert eventually(lambda: not any(map(identify_process, newer)))
    assert eventually(lambda: len(started_pids(root / "finished")) == 2)
    assert started_pids(root / "kept") == [kept]
    assert identify_process(kept) is not None
    # No agent has ever had the file of this job.
    os.kill(started_pids(root / "finished")[1], signal.SIGUSR1)
    cluster.run("job", "wait", "waiting", user="new")
    assert (root / "output").read_text() == "from a file"


def last_backup(cluster: JoinedCluster) -> str:
    return str(json.loads(cluster.run("status", "--json"))["backup"]["path"])


def wait_for_backup(cluster: JoinedCluster, directory: Path) -> None:
    """Wait until the first backup is recorded. A failed attempt may precede the recovery key."""
    assert eventually(lambda: any(directory.glob("prod-2*.backup")))

    def is_healthy() -> bool:
        with cluster.begin("status") as status:
            printed, _ = status.communicate()
        return status.returncode == 0 and ".backup" in printed

    assert eventually(is_healthy)


@pytest.mark.long
def test_a_cluster_is_restored_from_a_bucket(
    cluster: JoinedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = f"s3://{BUCKET}/backups"
    key_file = cluster.directory / "key"
    key = ("--key-file", str(key_file))
    with flaky_s3() as s3:
        printed = cluster.set_up("init", "--cluster", "prod")  # The master has no keys of its own.
        for name, value in s3.environment.items():
            monkeypatch.setenv(name, value)
        bucket = Bucket(store)
        for name in ("prod-20200101T000000Z.backup", "test-20200101T000000Z.backup"):
            bucket.write(name, 3, [b"old"])
        key_file.write_text(RECOVERY_KEY.findall(printed)[0])
        [lost] = cluster.machines
        cluster.log_in("alice", "developer")
        wait_for_backup(cluster, lost / "master/backups")
        assert "only on that master's disk" in cluster.run("status")

        expiring = min((lost / "master/backups").glob("prod-2*.backup"))
        bucket.write(expiring.name, 3, [b"old"])
        keys = cluster.directory / "keys"
        write_private(keys, "".join(f"{n}={v}\n" for n, v in s3.environment.items()).encode())
        cluster.run("config", "set", "backup_credentials", str(keys))
        cluster.run("config", "set", "backups_kept", "1")
        cluster.run("config", "set", "backup_store", store)
        assert eventually(lambda: last_backup(cluster).startswith(store))
        assert "only on that master's disk" not in cluster.run("status")
        url = last_backup(cluster)
        assert sorted(bucket.list_keys()) == [
            "prod-20200101T000000Z.backup",
            url.rpartition("/")[2],
            "test-20200101T000000Z.backup",
        ]
        assert "intact" in cluster.run("backup", "--check", url, *key)

        cluster.kill(lost)
        shutil.rmtree(lost / "master/backups")
        first = cluster.directory / "restored"
        cluster.machines.append(first)
        where = ("--dir", str(first), "--address", cluster.address(first))
        cluster.run("init", "--restore", store, "--cluster", "prod", *key, *where, user="new")
    assert "alice" in cluster.run("access", user="new")


@pytest.mark.long
def test_a_store_with_two_clusters_of_one_name_is_ambiguous(cluster: JoinedCluster) -> None:
    store = cluster.directory / "store"
    store.mkdir()
    key_files = []
    for user in ("ann", "bob"):
        machine = cluster.directory / user
        cluster.machines.append(machine)
        where = ("--dir", str(machine), "--address", cluster.address(machine))
        printed = cluster.run("init", "--cluster", "prod", *where, user=user)
        key_files.append(machine / "key")
        key_files[-1].write_text(RECOVERY_KEY.findall(printed)[0])
        backups = machine / "master/backups"
        assert eventually(lambda: any(backups.glob("*.backup")))  # noqa: B023
        shutil.copy(min(backups.glob("*.backup")), store)

    for key_file in key_files:
        error = cluster.run(
            "backup", "--check", f"file://{store}", "--key-file", str(key_file), code=1
        )
        assert all(f"file://{backup}" in error for backup in store.iterdir())


@pytest.mark.long
def test_a_rotation_is_followed_by_a_backup(cluster: JoinedCluster) -> None:
    cluster.set_up("init", "--cluster", "prod")
    directory = cluster.machines[0] / "master/backups"
    wait_for_backup(cluster, directory)
    earlier = set(directory.glob("*.backup"))
    cluster.run("tls", "rotate")
    assert eventually(lambda: set(directory.glob("*.backup")) > earlier)
