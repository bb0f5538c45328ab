"""An open cluster gets certificates, while its tasks keep running."""

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.joined_cluster import until
from trimast.cli.local_cluster.processes import (
    ProcessMark,
    environment_of_children,
    keepers_under,
    launchers_under,
    start_detached,
    stop,
)

MASTERS = {f"m{n}": f"127.78.0.{n}" for n in (1, 2, 3)}
AGENT = "127.78.0.4"
TLS_ALERT = b"\x15"
GRPC = ",".join(f"{host}:5052" for host in MASTERS.values())
PEERS = ",".join(f"{m}={h}:5053/{h}:5052/{h}:5050" for m, h in MASTERS.items())


class OpenCluster:
    """Masters and an agent that are restarted with other settings."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.processes: dict[str, ProcessMark] = {}

    def run(self, *arguments: str, identity: Path | None = None, code: int = 0) -> str:
        chosen = {} if identity is None else {"TRIMAST_IDENTITY": str(identity)}
        done = subprocess.run(
            [sys.executable, "-P", "-m", "trimast.cli", *arguments],
            env={
                **environment_of_children(),
                "TRIMAST_CLUSTERS": str(self.folder / "none"),
                "TRIMAST_MASTERS": GRPC,
                **chosen,
            },
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout if code == 0 else done.stderr

    def start_master(self, name: str, *more: str) -> None:
        host = MASTERS[name]
        where = ("--id", name, "--host", host, "--data-dir", str(self.folder / name))
        self._restart(name, "master", *where, "--peers", PEERS, *more)

    def start_agent(self, *more: str) -> None:
        where = ("--masters", GRPC, "--http-host", AGENT, "--hostname", AGENT)
        self._restart("agent", "agent", *where, "--work-dir", str(self.folder / "agent"), *more)

    def _restart(self, name: str, module: str, *arguments: str) -> None:
        if name in self.processes:
            stop([self.processes[name]], 10)
        ready = self.folder / f"{name}.ready"
        ready.unlink(missing_ok=True)
        log = self.folder / f"{name}.log"
        self.processes[name] = start_detached(module, (*arguments, "--ready-file", str(ready)), log)
        assert until(ready.exists), log.read_text()

    def secured(self, name: str, joining: Path) -> tuple[str, ...]:
        """The settings with which a process gets its certificate."""
        return ("--open", "--identity", str(self.folder / f"{name}.id"), "--join", str(joining))

    def connections_without_certificate(self, admin: Path) -> int:
        status = json.loads(self.run("secure", "status", "--json", identity=admin))
        assert {row["state"] for row in status["masters"]} == {"TLS and plaintext"}
        return sum(row["connections"] for row in status["clients"])

    def close(self) -> None:
        agent = self.processes.pop("agent", None)
        if agent is not None:
            os.kill(agent.pid, signal.SIGUSR1)  # It ends its tasks, too.
        assert until(lambda: not [*launchers_under(self.folder), *keepers_under(self.folder)])
        stop(self.processes.values(), 10)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[OpenCluster]:
    cluster = OpenCluster(tmp_path)
    try:
        for name in MASTERS:
            cluster.start_master(name)
        cluster.start_agent()
        yield cluster
    finally:
        cluster.close()


def speaks_plaintext(host: str, port: int) -> bool:
    with socket.create_connection((host, port), timeout=5) as connection:
        connection.sendall(b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n")
        try:
            return connection.recv(1) not in {b"", TLS_ALERT}
        except ConnectionResetError:
            return False


def test_no_task_notices_that_the_cluster_gets_certificates(cluster: OpenCluster) -> None:
    beats = cluster.folder / "beats"
    beating = f"while true; do echo $$ >> {beats}; sleep 0.1; done"
    cluster.run("submit", "--name", "beat", "--", "sh", "-c", beating)
    assert until(beats.exists)

    secrets = cluster.folder / "secrets"
    assert "The cluster is unchanged" in cluster.run("secure", "begin", str(secrets))
    admin = secrets / "admin"
    assert "m1, m2, m3" in cluster.run("secure", "end", code=1)
    for name in MASTERS:
        cluster.start_master(name, *cluster.secured(name, secrets / "masters" / name))
        cluster.run("run", "--", "true")  # Clients without a certificate are still served.
    assert "still connected" in cluster.run("secure", "end", identity=admin, code=1)
    cluster.start_agent(*cluster.secured("agent", secrets / "agents" / "token"))
    assert cluster.run("run", "--", "echo", "hello", identity=admin) == "hello\n"

    assert until(lambda: not cluster.connections_without_certificate(admin))
    assert speaks_plaintext(AGENT, 5051)
    cluster.run("secure", "end", "--force", identity=admin)
    ports = [(host, port) for host in MASTERS.values() for port in (5050, 5052, 5053)]
    ports.append((AGENT, 5051))
    assert until(lambda: not [port for port in ports if speaks_plaintext(*port)], or_s=10)
    assert "no master" in cluster.run("run", "--timeout", "2", "--", "true", code=3)
    assert cluster.run("run", "--", "echo", "hello", identity=admin) == "hello\n"

    assert len(set(beats.read_text().split())) == 1, "the task was restarted"
    count = len(beats.read_text())
    assert until(lambda: len(beats.read_text()) > count)
