"""Serves the web UI, and lets it reach the HTTP API of all masters."""

import secrets
from collections.abc import Iterator
from importlib.resources import files
from typing import Final

from aiohttp import web

from trimast.master.server.peers import PeerDirectory
from trimast.model.addresses import host_in, is_loopback
from trimast.net.server.origin_checks import allow_cross_origin

CONTENT_TYPES: Final = {"css": "text/css", "html": "text/html", "js": "text/javascript"}
INDEX_FILE: Final = "index.html"
SESSION_PAGE: Final = "/ui"
"""The path that login links open. Unlike `/`, it does not ask for a password."""
NONCE: Final = "{nonce}"

POLICY: Final = (
    "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'self'; img-src data:; "
    "connect-src {connects}; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'"
)
"""The Content-Security-Policy of the web UI.

Scripts need a nonce instead of 'self', because `?jsonp=` turns other responses into scripts.
"""


class WebUi:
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
        app.router.add_get(SESSION_PAGE, self._index)
        app.router.add_get("/page/{file}", self._file)
        allow_cross_origin(app, lambda request: is_from_web_ui(request, self._directory))

    async def _index(self, request: web.Request) -> web.Response:
        nonce = secrets.token_urlsafe(16)
        response = _response(INDEX_FILE, self._files[INDEX_FILE].replace(NONCE, nonce))
        schemes = ("https", "wss") if request.secure else ("http", "ws")
        masters = (
            f"{scheme}://{address}"
            for address in web_ui_addresses(self._directory)
            for scheme in schemes
        )
        response.headers["Content-Security-Policy"] = POLICY.format(
            nonce=nonce, connects=" ".join(["'self'", *masters])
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
    """Return whether the web UI of one master is using the API or the event stream."""
    origin = request.headers.get("Origin")
    if origin is None or not (request.path == "/watch" or request.path.startswith("/v1/")):
        return False
    return origin in {f"{request.scheme}://{address}" for address in web_ui_addresses(directory)}


def _response(name: str, text: str) -> web.Response:
    content_type = CONTENT_TYPES[name.rpartition(".")[2]]
    headers = {"Cache-Control": "no-cache"}
    return web.Response(text=text, content_type=content_type, headers=headers)
