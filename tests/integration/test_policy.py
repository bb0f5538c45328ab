"""The policy of a cluster outlives its masters, and changes without a restart."""

import json
import shutil
import ssl
import urllib.error
import urllib.request
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.harness.cluster.joined_cluster import RECOVERY_KEY, TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from trimast.auth.identity_directory import write_private
from trimast.cli.machines import directories
from trimast.cli.machines.startup import start

BARE = ("--project", "none", "--requirements", "none")
YEAR_MS = 365 * 86_400_000


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[JoinedCluster]:
    with closing(JoinedCluster(tmp_path, in_process=True)) as cluster:
        yield cluster


def write_passwords(cluster: JoinedCluster, secret: str) -> str:
    path = cluster.directory / f"passwords-{len(secret)}"
    write_private(path, f"marathon {secret}\n".encode())
    return str(path)


def request_with_password(cluster: JoinedCluster, machine: Path, secret: str) -> int:
    """Return the status with which a master responds from its own state."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(machine / "master/identity/ca.pem")
    headers = {"Authorization": f"Basic {b64encode(f'marathon:{secret}'.encode()).decode()}"}
    url = f"https://{cluster.address(machine)}:5050/flags"
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
    )
    try:
        with opener.open(urllib.request.Request(url, headers=headers), timeout=60) as response:
            return int(response.status)
    except urllib.error.HTTPError as error:
        error.close()
        return error.code


def read_policy(cluster: JoinedCluster) -> dict[str, Any]:
    """Return the settings that differ from their defaults."""
    rows = json.loads(cluster.run("config", "--json"))
    return {row["name"]: row["value"] for row in rows if row["value"] != row["default"]}


def list_problems(cluster: JoinedCluster) -> list[str]:
    with cluster.begin("status", "--json") as status:
        output, _ = status.communicate()
    return [problem["problem"] for problem in json.loads(output)["problems"]]


def test_a_new_master_leads_with_the_policy_of_the_cluster(cluster: JoinedCluster) -> None:
    results = cluster.directory / "results"
    backups = cluster.directory / "backups"
    results.mkdir()
    backups.mkdir()
    cluster.master_settings = {
        "results": f"file://{results}",
        "backup_store": f"file://{backups}",
        "backup_interval_ms": 1_000,
        "credentials": write_passwords(cluster, "hunter2"),
    }
    for_masters, for_agents = TOKEN.findall(cluster.set_up("init"))
    cluster.master_settings = {}
    for token in (for_masters, for_masters, for_agents):
        cluster.set_up("join", token)
    founder, second, third, _ = cluster.machines
    assert eventually(lambda: len(json.loads(cluster.run("masters", "--json"))) == 3)
    cluster.run("stop", "--force", "--dir", str(founder))

    cluster.run("submit", "--wait", "--name", "work", *BARE, "--", "echo", "kept")
    assert list(results.glob("*/work.*"))
    for machine in (second, third):
        assert request_with_password(cluster, machine, "hunter2") == 200
        assert request_with_password(cluster, machine, "guessed") == 401
    earlier = set(backups.glob("*.backup"))
    assert eventually(lambda: not earlier.issuperset(backups.glob("*.backup")))

    cluster.run("config", "set", "credentials", write_passwords(cluster, "swordfish"))

    def list_statuses(secret: str) -> list[int]:
        return [request_with_password(cluster, machine, secret) for machine in (second, third)]

    assert eventually(lambda: list_statuses("swordfish") == [200, 200])
    assert list_statuses("hunter2") == [401, 401]
    audit = cluster.run("audit")
    assert "set credentials" in audit
    assert "swordfish" not in audit + cluster.run("config") + cluster.run("config", "--json")

    cluster.run("start", "--dir", str(founder))
    named = "master m1 sets credentials to (1 password), but the cluster has another value"
    assert eventually(lambda: any(named in problem for problem in list_problems(cluster)))


def test_an_administrator_changes_the_policy_without_a_restart(cluster: JoinedCluster) -> None:
    assert "at least 604800000" in cluster.run("init", "--set", "history_retention_ms=1d", code=2)
    first = ("--set", "history_retention_ms=365d", "--set", "place_jobs=false")
    _, for_agents = TOKEN.findall(cluster.set_up("init", *first))
    cluster.set_up("join", for_agents)
    master, _ = cluster.machines
    pid = cluster.pid(master)
    assert read_policy(cluster) == {"history_retention_ms": YEAR_MS, "place_jobs": False}
    assert "365d" in cluster.run("config")

    cluster.run("config", "set", "jobs_max", "1")
    cluster.run("submit", "--name", "waiting", *BARE, "--", "true")
    cluster.log_in("olga", "operator")
    refusal = cluster.run("submit", "--timeout", "1", "--name", "more", *BARE, "--", "true", code=1)
    assert "have jobs_max raised with trimast config" in refusal
    assert json.loads(cluster.run("tasks", "--json")) == []
    cluster.run("config", "reset", "place_jobs")
    cluster.run("job", "wait", "waiting")

    assert "admin" in cluster.run("config", "set", "preempt", "true", user="olga", code=1)
    assert "did you mean preempt?" in cluster.run("config", "set", "premept", "true", code=2)
    assert "twice agent_ping_ms" in cluster.run("config", "set", "agent_ping_ms", "1m", code=2)
    assert "after `set`" in cluster.run("config", "--json", "set", "preempt", "true", code=2)
    assert read_policy(cluster) == {"history_retention_ms": YEAR_MS, "jobs_max": 1}
    assert "set jobs_max to 1" in cluster.run("audit")
    assert not any("sets" in problem for problem in list_problems(cluster))
    assert cluster.pid(master) == pid


def test_differing_files_are_named_in_a_cluster_without_certificates(
    cluster: JoinedCluster,
) -> None:
    """An upgrade from release 1.2 combines the files in the same way as a founding."""
    hosts = {f"m{number}": f"{cluster.network}.{number}" for number in (1, 2, 3)}
    peers = [f"{n}={'/'.join(directories.addresses_at(h).values())}" for n, h in hosts.items()]
    passwords = write_passwords(cluster, "hunter2")
    files: dict[str, dict[str, str | int]] = {
        "m1": {"backups_kept": 2, "credentials": passwords},
        "m2": {"history_retention_ms": YEAR_MS, "credentials": passwords},
        "m3": {"credentials": passwords},
    }
    for name, settings in files.items():
        cluster.machines.append(cluster.directory / name)
        master = directories.machine(cluster.directory / name, "master")
        master.directory.mkdir(parents=True)
        paths = {"data_dir": str(master.data), "ready_file": str(master.ready_file)}
        master.write_settings(
            {"id": name, "host": hosts[name], "peers": peers, **paths, **settings}
        )
        start(master)
    cluster.variables["TRIMAST_MASTERS"] = ",".join(f"{host}:5050" for host in hosts.values())
    cluster.variables["TRIMAST_PASSWORD"] = "marathon:hunter2"

    assert eventually(lambda: "history_retention_ms" in read_policy(cluster))
    assert read_policy(cluster) == {"history_retention_ms": YEAR_MS, "credentials": "(1 password)"}
    assert [problem for problem in list_problems(cluster) if "not confirmed" in problem] == [
        "backups_kept is not confirmed: m1 had 2, m2 had 24, m3 had 24; the cluster "
        "uses the value of m2",
        "history_retention_ms is not confirmed: m1 had 150d, m2 had 365d, m3 had "
        "150d; the cluster uses the value of m2",
    ]
    cluster.run("config", "set", "backups_kept", "2")
    cluster.run("config", "set", "history_retention_ms", "365d")
    assert eventually(lambda: not any("backups_kept" in text for text in list_problems(cluster)))
    assert not any("history_retention_ms" in text for text in list_problems(cluster))

    # Whoever has lost the new passwords can replace them with one from the masters' files.
    cluster.run("config", "set", "credentials", write_passwords(cluster, "forgotten"))
    cluster.run("config", "set", "credentials", passwords)
    cluster.run("jobs")


@pytest.mark.long
def test_the_first_values_of_a_template_survive_a_restore(cluster: JoinedCluster) -> None:
    templates = cluster.directory / "templates"
    keys = cluster.directory / "keys"
    write_private(keys, b"AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=hidden\n")
    created = cluster.run(
        *("template", "create", "--dir", str(templates), "--size", "1"),
        *("--masters", f"{cluster.network}.1", "--set", "agent_retention_ms=365d"),
        *("--set", f"credentials={write_passwords(cluster, 'hunter2')}"),
        *("--set", f"backup_credentials={keys}"),
    )
    cluster.set_up("join", (templates / "master").read_text().strip())
    cluster.run("login", str(templates / "admin"))
    expected = {
        "agent_retention_ms": YEAR_MS,
        "credentials": "(1 password)",
        "backup_credentials": "(secret)",
    }
    assert read_policy(cluster) == expected
    [founder] = cluster.machines
    assert eventually(lambda: not (founder / "master/identity/first-policy").exists())
    stored = b"".join(path.read_bytes() for path in founder.rglob("*") if path.is_file())
    assert b"hidden" not in stored
    assert b"hunter2" not in stored

    backup = str(cluster.directory / "backup")
    key_file = cluster.directory / "recovery-key"
    key_file.write_text(RECOVERY_KEY.findall(created)[0])
    cluster.run("backup", "--out", backup)
    cluster.run("stop", "--force", "--dir", str(founder))
    shutil.rmtree(founder)
    cluster.set_up("init", "--restore", backup, "--key-file", str(key_file))
    assert read_policy(cluster) == expected
    assert request_with_password(cluster, cluster.machines[1], "hunter2") == 200
    assert (
        "agent_retention_ms"
        not in directories.machine(cluster.machines[1], "master").read_settings()
    )
