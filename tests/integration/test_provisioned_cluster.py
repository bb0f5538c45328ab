"""A cluster whose identities were created offline by `trimast tls provision`."""

import json
import os
import shutil
import ssl
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.harness.cluster.joined_cluster import CERTIFICATE_EXPIRY, JoinedCluster
from tests.harness.conditions import eventually
from trimast.auth.bootstrap import provision_cluster
from trimast.auth.own_identity import OwnIdentity
from trimast.cli.machines import directories
from trimast.cli.machines.startup import start, stop

HOSTS = {f"m{number}": f"127.79.{os.getpid() % 250}.{number}" for number in (1, 2, 3)}
DAY_S = 86_400


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[JoinedCluster]:
    cluster = JoinedCluster(tmp_path)
    masters = ",".join(f"{name}={host}" for name, host in HOSTS.items())
    target = tmp_path / "identities"
    cluster.run("tls", "provision", "--dir", str(target), "--cluster", "prod", "--masters", masters)
    peers = [f"{n}={'/'.join(directories.addresses_at(h).values())}" for n, h in HOSTS.items()]
    try:
        for name in HOSTS:
            cluster.machines.append(tmp_path / name)
            master = directories.machine(tmp_path / name, "master")
            master.directory.mkdir(parents=True)
            host = HOSTS[name]
            master.write_settings({"id": name, "cluster": "prod", "host": host, "peers": peers})
            files = {"data_dir": master.data, "identity": master.identity}
            master.write_settings({key: str(path) for key, path in files.items()})
            master.write_settings({"ready_file": str(master.ready_file)})
            with master.settings.open("a") as settings:
                settings.write(f"join = {json.dumps(str(target / 'masters' / name))}\n")
            start(master)
        yield cluster
    finally:
        cluster.close()


@pytest.mark.long
def test_provisioned_masters_form_a_cluster_and_rotate_their_authority(
    cluster: JoinedCluster,
) -> None:
    admin = cluster.directory / "identities" / "admin"
    first_authority = (admin / "ca.pem").read_bytes()
    # The first leader stores the authority in the registry, and only then knows any client.
    assert eventually(lambda: all(can_scrape(cluster, host) for host in HOSTS.values()))
    for host in HOSTS.values():
        assert 89 * DAY_S < certificate_expiry(cluster, host) - time.time() <= 90 * DAY_S

    identities = [machine / "master" / "identity" for machine in cluster.machines]
    before = {(each / "cert.pem").read_bytes() for each in identities}
    first_step = cluster.run("tls", "rotate", identity=admin)
    assert "1 of 3" in first_step
    assert "trimast prometheus" in first_step
    assert eventually(
        lambda: all((e / "ca.pem").read_bytes() != first_authority for e in identities)
    )
    assert "2 of 3" in cluster.run("tls", "rotate", identity=admin)
    assert eventually(lambda: before.isdisjoint((e / "cert.pem").read_bytes() for e in identities))
    assert "3 of 3" in cluster.run("tls", "rotate", identity=admin)
    assert eventually(
        lambda: all(first_authority not in (e / "ca.pem").read_bytes() for e in identities)
    )

    # A restart keeps the new certificate, although the provisioned file still has the old one.
    cluster.restart(cluster.machines[0])
    assert (identities[0] / "cert.pem").read_bytes() not in before
    assert len(json.loads(cluster.run("masters", "--json", identity=admin))) == len(HOSTS)

    rebuilt = directories.machine(cluster.machines[1], "master")
    stop(rebuilt)
    shutil.rmtree(rebuilt.data)
    shutil.rmtree(rebuilt.identity)
    start(rebuilt)
    assert eventually(
        lambda: (
            "authority_bootstrapped"
            in rebuilt.log.read_text().partition("missed_rotation_followed")[2]
        ),
        within_s=30,
    )


def test_rebuilt_masters_found_no_empty_cluster_from_old_files(tmp_path: Path) -> None:
    target = tmp_path / "identities"
    addresses = {"m1": directories.addresses_at(HOSTS["m1"])}
    provision_cluster(target, "prod", addresses, days=1, found_within_ms=0)
    master = directories.machine(tmp_path, "master")
    master.directory.mkdir()
    paths = {
        "data_dir": master.data,
        "identity": master.identity,
        "ready_file": master.ready_file,
        "join": target / "masters/m1",
    }
    master.write_settings({key: str(path) for key, path in paths.items()})
    master.write_settings({"cluster": "prod", "host": HOSTS["m1"]})
    try:
        start(master)
        assert eventually(lambda: "trimast init --restore" in master.log.read_text())
    finally:
        stop(master)


def can_scrape(cluster: JoinedCluster, host: str) -> bool:
    try:
        return certificate_expiry(cluster, host) > 0
    except OSError:
        return False


def certificate_expiry(cluster: JoinedCluster, host: str) -> float:
    context: ssl.SSLContext = OwnIdentity(
        cluster.directory / "identities/monitoring"
    ).client_context()
    context.check_hostname = False
    url = f"https://{host}:{directories.MASTER_PORTS['http']}/metrics"
    with urllib.request.urlopen(url, timeout=5, context=context) as response:
        families = text_string_to_metric_families(response.read().decode())
    samples = (s for family in families for s in family.samples if s.name == CERTIFICATE_EXPIRY)
    return next(each.value for each in samples if each.labels == {"certificate": "own"})


@pytest.mark.long
def test_a_lockout_outlasts_a_restart_from_the_provisioned_files(cluster: JoinedCluster) -> None:
    admin = cluster.directory / "identities" / "admin"
    assert eventually(lambda: all(can_scrape(cluster, host) for host in HOSTS.values()))
    kept = ("--keep", "m2", "--keep", "m3")
    printed = cluster.run("lockout", "m1", "--since", "1h", "--yes", *kept, identity=admin)
    assert "No agent is known on the machine of m1" in printed
    for machine in cluster.machines[1:]:
        cluster.restart(machine)
    cluster.run("lockout", "--resume", identity=admin)
    assert not can_scrape(cluster, HOSTS["m2"])
