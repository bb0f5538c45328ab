"""Prometheus, load balancers and clients of DNS find the instances of a service."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from random import Random
from urllib.request import urlopen

import pytest

from tests.harness.cluster.local_cluster import invoke_on
from tests.harness.conditions import eventually
from tests.harness.programs.load_balancers import (
    TRAEFIK,
    dns_port,
    haproxy,
    nginx,
    nginx_version,
    traefik,
)
from trimast.jobs import submit
from trimast.jobs.connections import connect
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import free_ports

SERVER = 'exec python3 -m http.server "$PORT" --bind 127.0.0.1'


def addresses(cluster: ClusterFile) -> set[str]:
    return set(invoke_on(cluster, "job", "show", "site", "--addresses").stdout.split())


@pytest.fixture(scope="module")
def site(shared_cluster: ClusterFile) -> Iterator[ClusterFile]:
    """A cluster with a service of two instances."""
    service = submit(
        SERVER,
        name="site",
        service=True,
        count=2,
        ports=1,
        health={"http": "/", "interval": "200ms", "delay": "0s"},
        labels={"traefik.http.routers.site.rule": "Host(`127.0.0.1`)"},
        masters=shared_cluster.master_addresses,
    )
    assert eventually(lambda: len(addresses(shared_cluster)) == 2, retry_on=(OSError,))
    yield shared_cluster
    service.cancel()
    connect(service.masters).wait([service.name])
    service.forget()


@pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs the package prometheus")
@pytest.mark.long
def test_prometheus_finds_the_instances(site: ClusterFile, tmp_path: Path) -> None:
    master = f"http://{site.masters[-1].http}"
    config = {
        "scrape_configs": [
            {
                "job_name": "one",
                "http_sd_configs": [{"url": f"{master}/v1/jobs/site/addresses?format=prometheus"}],
            },
            {"job_name": "all", "marathon_sd_configs": [{"servers": [master]}]},
        ]
    }
    (tmp_path / "prometheus.yml").write_text(json.dumps(config))
    [port] = free_ports(1, Random())
    command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data"]
    command.append(f"--web.listen-address=127.0.0.1:{port}")

    def has_found() -> bool:
        with urlopen(f"http://127.0.0.1:{port}/api/v1/targets", timeout=5) as response:
            targets = json.load(response)["data"]["activeTargets"]
        found = {
            name: {each["labels"]["instance"] for each in targets if each["scrapePool"] == name}
            for name in ("one", "all")
        }
        return found == dict.fromkeys(("one", "all"), addresses(site))

    with (tmp_path / "log").open("wb") as log:
        prometheus = subprocess.Popen(command, cwd=tmp_path, stdout=log, stderr=log)
    try:
        assert eventually(has_found, retry_on=(OSError,))
    finally:
        prometheus.kill()
        prometheus.wait()


def responds_at(port: int) -> bool:
    with urlopen(f"http://127.0.0.1:{port}/", timeout=5) as response:
        return bool(response.status == 200)


@pytest.mark.skipif(shutil.which("haproxy") is None, reason="needs haproxy")
def test_haproxy_finds_the_instances(site: ClusterFile, tmp_path: Path) -> None:
    with haproxy("site", [dns_port(site, site.masters[0])], tmp_path / "haproxy") as port:
        assert eventually(partial(responds_at, port), retry_on=(OSError,))


@pytest.mark.skipif(
    not all(map(shutil.which, ("nginx", "jq", "curl"))), reason="needs nginx, jq and curl"
)
def test_nginx_finds_the_instances(site: ClusterFile, tmp_path: Path) -> None:
    with nginx("site", site, [dns_port(site, site.masters[0])], tmp_path / "nginx") as port:
        assert eventually(partial(responds_at, port), retry_on=(OSError,))
        if nginx_version() < (1, 27, 3):
            log = tmp_path / "nginx/logs/log"
            assert eventually(lambda: "signal process" in log.read_text(), retry_on=(OSError,))
            assert "[emerg]" not in log.read_text()
            written = (tmp_path / "nginx/upstream.conf").read_text()
            assert all(f"    server {each};\n" in written for each in addresses(site))


@pytest.mark.long
@pytest.mark.skipif(TRAEFIK is None, reason="needs traefik, or micromamba and make test-long")
def test_traefik_finds_the_instances_and_their_rule(site: ClusterFile, tmp_path: Path) -> None:
    with traefik(site.masters[0], tmp_path / "traefik") as port:
        assert eventually(partial(responds_at, port), retry_on=(OSError,))


@pytest.mark.skipif(shutil.which("dig") is None, reason="needs the package bind9-dnsutils")
def test_dig_reads_the_answers(site: ClusterFile) -> None:
    command = ["dig", "@127.0.0.1", "-p", str(dns_port(site, site.masters[0])), "+short"]

    def dig(*question: str) -> set[str]:
        done = subprocess.run([*command, *question], capture_output=True, text=True, check=True)
        return set(done.stdout.splitlines())

    assert dig("site.trimast") == {"127.0.0.1"}
    ports = {int(address.rpartition(":")[2]) for address in addresses(site)}
    for transport in ("+notcp", "+tcp"):
        found = dig("_port0._tcp.site.trimast", "SRV", transport)
        assert {int(each.split()[2]) for each in found} == ports


def test_an_instance_has_no_address_while_it_is_paused(site: ClusterFile) -> None:
    for order, left in (("pause", 1), ("resume", 2)):
        done = invoke_on(site, "task", order, "site.1")
        assert done.exit_code == 0, done.stderr
        assert eventually(
            partial(lambda count: len(addresses(site)) == count, left), retry_on=(OSError,)
        )
