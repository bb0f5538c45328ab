"""Serves the web UI and mounts its event stream."""

import secrets
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from importlib.resources import files
from pathlib import Path
from typing import TYPE_CHECKING, Final

from aiohttp import web

from master.api.job_requests import JobRequests
from master.api.web.agent_proxy import AgentProxy, DownloadRoute
from master.api.web.commands import Commands, LeaderKiller
from master.api.web.queries import Queries
from master.api.web.watch import WatchApi
from master.api.web.watch_hub import WatchHub
from master.server.leader_check import LeaderCheck
from master.server.peers import PeerDirectory
from master.server.registry_log import RegistryLog
from trimast.model.addresses import host_in, is_loopback

if TYPE_CHECKING:  # See `master/auth/guard.py`.
    from trimast.auth.own_identity import OwnIdentity


@dataclass(frozen=True, slots=True)
class WebEndpoints:
    cluster: str
    leader_check: LeaderCheck
    registry_log: RegistryLog
    job_requests: JobRequests
    connected: Callable[[], Sequence[str]]
    local_dir: Path | None
    identity: "OwnIdentity | None" = None

    def mount(self, app: web.Application) -> None:
        agent_proxy = AgentProxy(self.registry_log.state, self.identity)
        app.on_cleanup.append(agent_proxy.close)
        killer = LeaderKiller(self.local_dir)
        commands = Commands(self.leader_check, self.job_requests, killer)
        queries = Queries(self.leader_check, self.registry_log, commands, agent_proxy)
        hub = WatchHub(
            self.cluster, self.leader_check, self.registry_log, self.connected, self.local_dir
        )
        WatchApi(hub, self.registry_log, queries).mount(app)
        DownloadRoute(agent_proxy).mount(app)
        StaticFiles(self.leader_check.directory).mount(app)


CONTENT_TYPES: Final = {"css": "text/css", "html": "text/html", "js": "text/javascript"}
INDEX_FILE: Final = "index.html"
NONCE: Final = "{nonce}"

POLICY: Final = (
    "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'self'; img-src data:; "
    "connect-src {connects}; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'"
)
"""Scripts need a nonce instead of 'self', because `?jsonp=` turns other responses into scripts."""


class StaticFiles:
    """The static files of the web UI.

    Args:
        directory: The addresses of all masters. The UI connects to all of them, so that it outlives
            the master that served it.
    """

    def __init__(self, directory: PeerDirectory) -> None:
        self._directory = directory
        self._files = {
            file.name: file.read_text(encoding="utf-8")
            for file in files(__package__).joinpath("page").iterdir()
            if file.name.rpartition(".")[2] in CONTENT_TYPES
        }

    def mount(self, app: web.Application) -> None:
        app.router.add_get("/", self._index)
        app.router.add_get("/page/{file}", self._file)

    async def _index(self, request: web.Request) -> web.Response:
        nonce = secrets.token_urlsafe(16)
        response = _response(INDEX_FILE, self._files[INDEX_FILE].replace(NONCE, nonce))
        scheme = "ws" if request.scheme == "http" else "wss"
        sockets = (f"{scheme}://{address}" for address in web_ui_addresses(self._directory))
        response.headers["Content-Security-Policy"] = POLICY.format(
            nonce=nonce, connects=" ".join(["'self'", *sockets])
        )
        response.headers["Referrer-Policy"] = "no-referrer"
        return response

    async def _file(self, request: web.Request) -> web.Response:
        name = request.match_info["file"]
        if name not in self._files:
            raise web.HTTPNotFound
        return _response(name, self._files[name])


def web_ui_addresses(directory: PeerDirectory) -> Iterator[str]:
    """Yield each `host:port` at which browsers reach the web UI of a master."""
    for master in directory.masters.values():
        host, _, port = master.http.rpartition(":")
        if host:
            yield master.http
            if is_loopback(host_in(master.http)):
                yield f"localhost:{port}"


def is_from_web_ui(request: web.Request, directory: PeerDirectory) -> bool:
    """Return whether the web UI of one master is connecting to the event stream of another."""
    if request.path != "/watch":
        return False
    origin = request.headers.get("Origin", "")
    return origin in {f"{request.scheme}://{address}" for address in web_ui_addresses(directory)}


def _response(name: str, text: str) -> web.Response:
    content_type = CONTENT_TYPES[name.rpartition(".")[2]]
    headers = {"Cache-Control": "no-cache"}
    return web.Response(text=text, content_type=content_type, headers=headers)
