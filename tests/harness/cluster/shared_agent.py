"""An agent that the developers user-a and user-b share, and a web server for their jobs."""

import json
import socket
import ssl
import tempfile
import threading
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final

from tests.harness.agent.container_node import real_rules
from tests.harness.agent.image_registry import MANIFEST_TYPE, build_image
from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from trimast.auth.connection_owner import ConnectionOwners
from trimast.cli.machines import directories

USER_A: Final = "user-a"
USER_B: Final = "user-b"
DOWNLOADS_OF_ONE_USER: Final = 16
CHECKS_OF_ONE_USER: Final = 64
_LOGIN: Final = b64encode(b"user-a:marker").decode()
_SMALL: Final = {"cpus": 0.01, "memory": "32M"}


class WebServer(ThreadingHTTPServer):
    """Serves a login with a cookie, a registry for user-a, and paths below /slow that hang.

    Attributes:
        uids: The owner of the socket that has last requested each path.
        hanging: The path of each connection that waits for a response.
    """

    request_queue_size = 256

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.address = f"127.0.0.1:{self.server_port}"
        self.uids: dict[str, int | None] = {}
        self.hanging: dict[socket.socket, str] = {}
        self.image = build_image()

    def count_hanging(self, path: str) -> int:
        return list(self.hanging.values()).count(path)

    def release(self) -> None:
        """Respond to all requests that hang."""
        for connection in list(self.hanging):
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RD)


class _Handler(BaseHTTPRequestHandler):
    server: WebServer

    def handle(self) -> None:
        with suppress(OSError):  # The agent has hung up.
            if self.connection.recv(1, socket.MSG_PEEK) == b"G":  # podman tries TLS first.
                super().handle()

    def do_GET(self) -> None:
        status = 200
        if self.path.startswith("/slow"):
            self._hang()
        elif self.path.startswith("/who"):
            owners = ConnectionOwners(use_netlink=False)
            uid = owners.uid(self.client_address, self.connection.getsockname())
            self.server.uids[self.path] = uid
        elif not self._is_allowed():
            status = 401
        body = self.server.image.get(self.path.rpartition("/")[2], b"") if status == 200 else b""
        self.send_response(status)
        if self.path == "/login":
            self.send_header("Set-Cookie", "session=marker")
        self.send_header("WWW-Authenticate", 'Basic realm="test"')
        self.send_header("Content-Type", MANIFEST_TYPE)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_arguments: Any) -> None:
        pass

    def _is_allowed(self) -> bool:
        if self.path.startswith("/v2/"):
            return self.headers["Authorization"] == f"Basic {_LOGIN}"
        return self.path != "/private" or "Cookie" in self.headers

    def _hang(self) -> None:
        self.server.hanging[self.connection] = self.path
        try:
            self.connection.recv(1)
        finally:
            del self.server.hanging[self.connection]


class SharedAgent:
    """A master and an agent with default users, a store, and a directory for volumes."""

    def __init__(self, cluster: JoinedCluster, web: WebServer) -> None:
        self.cluster = cluster
        self.web = web
        self.directory = cluster.directory
        self.store = f"file://{self.directory}/store"
        for name in ("store", "volumes", "credentials"):
            (self.directory / name).mkdir()
        credentials = {"auths": {web.address: {"auth": _LOGIN}}}
        (self.directory / "credentials" / f"{USER_A}.json").write_text(json.dumps(credentials))
        registries = self.directory / "registries.conf"
        registries.write_text(f'[[registry]]\nlocation = "{web.address}"\ninsecure = true\n')
        cluster.variables["CONTAINERS_REGISTRIES_CONF"] = str(registries)
        settings: dict[str, str | int | list[str]] = {
            "resources": "cpus:8;mem:16000;disk:1000;ports:[31000-31200]",
            "fetcher_allow_loopback": True,
            "sandbox_bytes_max": 8 * 1024 * 1024,
            "result_stores": [self.store],
            "podman_args": " ".join(real_rules().args),
            "image_auth_dir": str(self.directory / "credentials"),
            "volume_host_roots": [str(self.directory / "volumes")],
        }
        _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        cluster.set_up("join", for_agents, "--no-start")
        directories.machine(cluster.machines[1], "agent").write_settings(settings)
        cluster.run("start", "agent", "--dir", str(cluster.machines[1]))
        cluster.log_in(USER_A, "developer")
        cluster.log_in(USER_B, "developer")

    def request(self, user: str, path: str, body: object = None) -> Any:
        """Send a request to the master, and return the document in its response."""
        identity = self.directory / "users" / user / "prod"
        context = ssl.create_default_context(cafile=identity / "ca.pem")
        context.load_cert_chain(identity / "cert.pem", identity / "key.pem")
        context.check_hostname = False
        master = self.cluster.address(self.cluster.machines[0])
        with closing(HTTPSConnection(master, 5050, context=context, timeout=30)) as connection:
            if body is None:
                connection.request("GET", path)
            else:
                headers = {"Content-Type": "application/json"}
                connection.request("POST", path, json.dumps(body), headers)
            response = connection.getresponse()
            document = json.load(response)
        assert response.status == 200, document
        return document

    def submit(self, user: str, name: str, command: object, **fields: object) -> None:
        self.request(user, "/v1/jobs", {"name": name, "command": command, **_SMALL, **fields})

    def cancel(self, user: str, name: str) -> None:
        self.request(user, f"/v1/jobs/{name}/cancel", {})

    def wait(self, user: str, name: str) -> str:
        """Return the message of a job's failure, or else its output."""
        assert eventually(lambda: self.request(user, f"/v1/jobs/{name}")["job"]["ended_at_ms"])
        for failure in self.request(user, f"/v1/jobs/{name}")["failures"]:
            return f"failed: {failure['message']} {failure['last_error_line']}"
        return str(self.request(user, f"/v1/jobs/{name}/instances/0/file")["text"]).strip()

    def run(self, user: str, name: str, command: object, **fields: object) -> str:
        self.submit(user, name, command, **fields)
        return self.wait(user, name)

    def sandbox_of(self, name: str) -> Path:
        pattern = f"machine-*/agent/*/slaves/*/frameworks/jobs/executors/{name}.0.0/runs/latest"
        [latest] = self.directory.glob(pattern)
        return latest.resolve()

    @contextmanager
    def occupied_by(self, user: str) -> Iterator[None]:
        """Let a user hold all slots for downloads and checks that they can get, and want more."""
        health = {
            "http": "/slow-check",
            "port": self.web.server_port,
            "delay": "0s",
            "timeout": "1h",
        }
        uris = [f"http://{self.web.address}/slow-file"]
        self.submit(user, "checks", "exec sleep 600", count=CHECKS_OF_ONE_USER + 2, health=health)
        self.submit(user, "downloads", "true", count=2 * DOWNLOADS_OF_ONE_USER, uris=uris)
        try:
            assert eventually(lambda: self.web.count_hanging("/slow-check") == CHECKS_OF_ONE_USER)
            assert eventually(lambda: self.web.count_hanging("/slow-file") == DOWNLOADS_OF_ONE_USER)
            yield
        finally:
            self.cancel(user, "checks")
            self.cancel(user, "downloads")

    def time_service_start(self, user: str, name: str) -> float:
        """Return the seconds from the submission of a service with a file until it is healthy."""
        (self.directory / "ready").touch()
        job_file = self.directory / "service.toml"
        job_file.write_text(
            f'name = "{name}"\ncommand = "exec sleep 600"\nservice = true\n'
            '[health]\ncommand = "test -f ready"\ndelay = "0s"\n'
        )
        began_s = time.monotonic()
        self.cluster.run(
            "submit", str(job_file), "--file", str(self.directory / "ready"), user=user
        )
        assert eventually(
            lambda: self.request(user, f"/v1/jobs/{name}")["job"]["healthy"], within_s=30
        )
        took_s = time.monotonic() - began_s
        self.cancel(user, name)
        return took_s


@contextmanager
def start_shared_agent() -> Iterator[SharedAgent]:
    with tempfile.TemporaryDirectory() as directory, WebServer() as web:
        Path(directory).chmod(0o755)  # Tasks have other users.
        threading.Thread(target=web.serve_forever, daemon=True).start()
        try:
            with closing(JoinedCluster(Path(directory), separates_users=True)) as cluster:
                yield SharedAgent(cluster, web)
        finally:
            web.shutdown()
