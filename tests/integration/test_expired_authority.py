"""The CA of a running cluster expires, and is replaced in place and in a restore."""

import json
import re
import shutil
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import RECOVERY_KEY, TOKEN, JoinedCluster, response_to
from tests.harness.company_ca import NOW, ROOT, Ca
from tests.harness.conditions import eventually
from tests.harness.faults.clocks import Clocks, needs_clocks
from trimast.auth.authority import Authority, key_to_pem
from trimast.auth.identity_directory import CERTIFICATE_FILE, REPLACEMENT_FILE
from trimast.local.processes import identify_process

pytestmark = [pytest.mark.timeout(400), needs_clocks]

LIFETIME_S = 3600


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[JoinedCluster]:
    cluster = JoinedCluster(tmp_path, in_process=True)
    yield cluster
    cluster.close()


def write_ca(path: Path, chain_pem: bytes, key_pem: bytes) -> tuple[str, ...]:
    path.write_bytes(chain_pem + key_pem)
    return "--ca-cert", str(path), "--ca-key", str(path)


def write_expiring_ca(path: Path, expiring: str, until: datetime) -> tuple[str, ...]:
    if expiring == "generated":
        authority = Authority.create("prod", now=until - timedelta(days=1), days=1)
        return write_ca(path, authority.certificate_pem, authority.key_pem)
    days = (until - NOW) / timedelta(days=1)
    ca = Ca("old", ROOT, days=days)
    if expiring == "root":
        ca = Ca("old", Ca("old root", days=days))
    return write_ca(path, ca.chain, key_to_pem(ca.key))


def start_service(cluster: JoinedCluster) -> Path:
    """Return the file in which a new service notes the pid of each of its starts."""
    ledger = cluster.directory / "ledger"
    command = ("sh", "-c", f"echo $$ >> {ledger}; exec sleep 600")
    cluster.run("submit", "--name", "kept", "--service", "--cpus", "0.1", "--", *command)
    assert eventually(ledger.exists)
    return ledger


def check_everybody_returns(cluster: JoinedCluster, ledger: Path) -> None:
    assert "back" in cluster.run("run", "--cpus", "0.1", "--", "echo", "back", user="alice")
    assert "revoked" in cluster.run("jobs", user="mallory", code=1)
    [pid] = ledger.read_text().split()
    assert identify_process(int(pid)) is not None


@pytest.mark.parametrize(
    ("expiring", "repair"),
    [
        ("generated", "replace"),
        pytest.param("root", "restore", marks=pytest.mark.long),
        pytest.param("intermediate", "replace", marks=pytest.mark.long),
    ],
)
def test_an_expired_authority_is_replaced(
    cluster: JoinedCluster, expiring: str, repair: str
) -> None:
    root = cluster.directory
    clocks = Clocks(root)
    clocks.set("all", 0)
    cluster.variables |= clocks.environment("all")
    until = datetime.now(UTC) + timedelta(seconds=LIFETIME_S)
    old_ca = write_expiring_ca(root / "old", expiring, until)
    printed = cluster.set_up("init", "--cluster", "prod", *old_ca)
    (root / "key").write_text(RECOVERY_KEY.findall(printed)[0] + "\n")
    for_masters, for_agents = TOKEN.findall(printed)
    for token in (for_masters, for_masters, for_agents):
        cluster.set_up("join", token)
    masters = cluster.machines[:3]
    addresses = ",".join(map(cluster.address, masters))
    for user in ("alice", "mallory"):
        cluster.log_in(user, "developer")
    cluster.run("revoke", "user", "mallory")
    ledger = start_service(cluster)
    assert read_expiries(cluster)["authority"] == int(until.timestamp())
    assert eventually(lambda: len(json.loads(cluster.run("masters", "--json"))) == 3)
    cluster.run("template", "issue", str(root / "templates"), "--masters", addresses)
    cluster.run("backup", "--out", str(root / "backup"))
    if expiring == "generated":
        assert "step 1 of 3" in cluster.run("tls", "rotate")  # It is begun too late.
    clocks.set("all", 2 * LIFETIME_S)
    cluster.in_process = False  # The process of the test keeps its clock.

    with cluster.begin("status") as status:
        assert "trimast tls replace" in status.communicate()[1]
    ca = Ca("new", ROOT)
    new_ca: tuple[str, ...] = ()
    if expiring != "generated":
        new_ca = write_ca(root / "new", ca.chain, key_to_pem(ca.key))
    if repair == "replace":
        replace_in_place(cluster, masters, new_ca)
        check_everybody_returns(cluster, ledger)
        assert "replace the expired authority" in cluster.run("audit")
        cluster.in_process = True  # Certificates are backdated, so it accepts the new ones.
        check_token_is_reported(cluster)
    else:
        restore(cluster, masters, new_ca)
        check_everybody_returns(cluster, ledger)
    cluster.set_up("join", str(root / "templates/agent"))


def replace_in_place(cluster: JoinedCluster, masters: list[Path], new_ca: tuple[str, ...]) -> None:
    """Repair a master that runs without a quorum, a stopped one, and the last one much later."""

    def replace(master: Path, *options: str) -> str:
        return cluster.run("tls", "replace", "--dir", str(master), *options)

    def replace_and_wait(master: Path, *options: str) -> str:
        certificate = master / "master/identity" / CERTIFICATE_FILE
        old_pem = certificate.read_bytes()
        printed = replace(master, *options)
        assert eventually(lambda: certificate.read_bytes() != old_pem)
        return printed

    def is_committed(master: Path) -> bool:
        return not (master / "master/identity" / REPLACEMENT_FILE).exists()

    running, stopped, late = masters
    cluster.kill(stopped)
    cluster.kill(late)
    if new_ca:
        replace_and_wait(running, "--generate")  # The operator corrects this mistake next.
    printed = replace_and_wait(running, *new_ca)
    with cluster.begin("jobs", user="alice") as jobs:
        assert "not in force yet" in jobs.communicate()[1]
    for master in (stopped, late):
        printed += replace(master, *new_ca)
        cluster.revive(master)
        assert eventually(partial(is_committed, master), within_s=60)
    assert len(set(re.findall(r"fingerprint (\w+),", printed))) == 1
    assert "already has" in replace(running, *new_ca)


def restore(cluster: JoinedCluster, masters: list[Path], new_ca: tuple[str, ...]) -> None:
    for master in masters:
        cluster.kill(master)
    first = masters[0]
    shutil.rmtree(first)
    root = cluster.directory
    command = ("init", "--restore", str(root / "backup"), "--key-file", str(root / "key"))
    where = ("--dir", str(first), "--address", cluster.address(first))
    assert "--ca-cert" in cluster.run(*command, *where, code=2)
    cluster.run(*command, *where, *new_ca)


def check_token_is_reported(cluster: JoinedCluster) -> None:
    cluster.token("agent", "--uses", "5000")
    assert "agent_token" not in read_expiries(cluster)
    token = cluster.token("agent", "--for", "10d")
    assert eventually(lambda: "agent_token" in read_expiries(cluster))
    with cluster.begin("status") as status:
        assert "the token of new agents expires in" in status.communicate()[0]
    cluster.run("token", "revoke", token)
    assert eventually(lambda: "agent_token" not in read_expiries(cluster))


def read_expiries(cluster: JoinedCluster) -> dict[str, float]:
    host = cluster.address(cluster.machines[0])
    _, metrics = response_to(cluster, "admin", f"master {host}:5050 /metrics")
    samples = re.findall(r'certificate="(\w+)"} (\S+)', metrics)
    return {kind: float(seconds) for kind, seconds in samples}
