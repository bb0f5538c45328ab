"""Runs HAProxy, nginx and Traefik with the settings of `deploy/`, in front of a local cluster."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from random import Random
from urllib.request import urlopen

from tests.harness.conditions import eventually
from trimast.local.cluster_file import ClusterFile, Master
from trimast.local.lifecycle import free_ports
from trimast.local.startup import log_of
from trimast.net.server.listener import is_listening

DEPLOY = Path(__file__).parents[3] / "deploy"
TRAEFIK = shutil.which("traefik") or shutil.which(f"{sys.prefix}/traefik/bin/traefik")


def dns_port(cluster: ClusterFile, master: Master) -> int:
    """Return the DNS port that a master with `dns_port = 0` has picked, from its log."""
    return int(
        re.findall(r"dns_listening address=\S+:(\d+)", log_of(cluster, master).read_text())[-1]
    )


@contextmanager
def running(command: Sequence[str | Path], directory: Path) -> Iterator[None]:
    with (directory / "log").open("wb") as log:
        process = subprocess.Popen(
            command, cwd=directory, stdout=log, stderr=log, start_new_session=True
        )
    try:
        yield
    finally:
        os.killpg(process.pid, signal.SIGTERM)
        process.wait()


def adapted(config: Path, service: str, dns_ports: Sequence[int], port: int) -> str:
    """Return the configuration with the names and ports of this cluster."""
    text = re.sub(r"\bweb\b", service, config.read_text(encoding="utf-8"))
    for number, dns_port in enumerate(dns_ports, start=1):
        text = text.replace(f"10.0.0.{number}:5054", f"127.0.0.1:{dns_port}")
    return re.sub(r"(listen|bind) :?80\b", rf"\1 127.0.0.1:{port}", text)


@contextmanager
def haproxy(service: str, dns_ports: Sequence[int], directory: Path) -> Iterator[int]:
    """Run HAProxy, and yield its port."""
    directory.mkdir()
    [port] = free_ports(1, Random())
    config = adapted(DEPLOY / "haproxy" / "haproxy.cfg", service, dns_ports, port)
    (directory / "haproxy.cfg").write_text(config, encoding="utf-8")
    with running(["haproxy", "-f", "haproxy.cfg"], directory):
        yield port


@contextmanager
def haproxy_for_masters(addresses: Sequence[str], directory: Path) -> Iterator[int]:
    """Run HAProxy, which passes TCP connections to these addresses in turn, and yield its port."""
    directory.mkdir()
    [port] = free_ports(1, Random())
    lines = [
        "listen masters",
        f"bind 127.0.0.1:{port}",
        "mode tcp",
        "balance roundrobin",
        "maxconn 100",
        "option redispatch 1",
        *(f"timeout {side} 60s" for side in ("connect", "client", "server")),
        *(f"server m{number} {address}" for number, address in enumerate(addresses, start=1)),
    ]
    (directory / "haproxy.cfg").write_text("\n".join(lines) + "\n", encoding="utf-8")
    with running(["haproxy", "-f", "haproxy.cfg"], directory):
        assert eventually(lambda: is_listening(f"127.0.0.1:{port}"))
        yield port


@contextmanager
def traefik(master: Master, directory: Path) -> Iterator[int]:
    """Run Traefik, and yield its port."""
    assert TRAEFIK is not None
    directory.mkdir()
    [port] = free_ports(1, Random())
    config = (DEPLOY / "traefik" / "traefik.yml").read_text(encoding="utf-8")
    config = config.replace(":80", f"127.0.0.1:{port}").replace("127.0.0.1:5050", master.http)
    (directory / "traefik.yml").write_text(config, encoding="utf-8")
    with running([TRAEFIK, "--configFile=traefik.yml"], directory):
        yield port


def nginx_version() -> tuple[int, ...]:
    """Return the version of nginx, or (0,) if it is not installed."""
    if shutil.which("nginx") is None:
        return (0,)
    about = subprocess.run(["nginx", "-v"], capture_output=True, text=True, check=True).stderr
    return tuple(map(int, re.findall(r"\d+", about)[:3]))


def _servers(service: str, cluster: ClusterFile) -> str:
    with urlopen(
        f"http://{cluster.masters[0].http}/v1/jobs/{service}/addresses", timeout=20
    ) as page:
        return " ".join(f"server {each['address']};" for each in json.load(page)["addresses"])


@contextmanager
def nginx(
    service: str, cluster: ClusterFile, dns_ports: Sequence[int], directory: Path
) -> Iterator[int]:
    """Run nginx, and yield its port. Versions that cannot follow DNS get addresses by script.

    They begin with those that the service has now. After a reload, old workers accept connections
    for a moment longer: without addresses, they could fail a request after others have succeeded.
    """
    (directory / "logs").mkdir(parents=True)
    [port] = free_ports(1, Random())
    site = adapted(DEPLOY / "nginx" / "web.conf", service, dns_ports, port)
    follower: AbstractContextManager[None] = nullcontext()
    command = ["nginx", "-p", str(directory), "-c", str(directory / "nginx.conf")]
    if nginx_version() < (1, 27, 3):
        site = f"include upstream.conf;\n{site[site.index('server {') :]}"
        upstream = directory / "upstream.conf"
        upstream.write_text(f"upstream {service} {{ {_servers(service, cluster)} }}")
        masters = ",".join(master.http for master in cluster.masters)
        script = DEPLOY / "nginx" / "follow-service.sh"
        reload = f"NGINX_COMMAND={' '.join(command)}"
        follower = running(["env", reload, script, service, masters, upstream], directory / "logs")
    _write_nginx_settings(site, directory)
    with running(command, directory), follower:
        yield port


@contextmanager
def nginx_for_masters(cluster: ClusterFile, directory: Path) -> Iterator[int]:
    """Run nginx in front of all masters as docs/guides/web-page.md shows, and yield its port."""
    directory.mkdir()
    [port] = free_ports(1, Random())
    guide = (DEPLOY.parent / "docs" / "guides" / "web-page.md").read_text(encoding="utf-8")
    location = guide.partition("```nginx")[2].partition("```")[0].replace("https:", "http:")
    servers = " ".join(f"server {master.http};" for master in cluster.masters)
    site = f"upstream masters {{ {servers} }} server {{ listen 127.0.0.1:{port}; {location} }}"
    _write_nginx_settings(site, directory)
    with running(["nginx", "-p", directory, "-c", directory / "nginx.conf"], directory):
        yield port


def _write_nginx_settings(site: str, directory: Path) -> None:
    temporary = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = " ".join(f"{each}_temp_path {directory}/{each};" for each in temporary)
    (directory / "nginx.conf").write_text(
        f"daemon off; user root; pid {directory}/pid; error_log {directory}/errors; events {{}}\n"
        f"http {{ access_log off; {paths} include site.conf; }}"
    )
    (directory / "site.conf").write_text(site)
