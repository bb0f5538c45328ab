"""Serves the pre-v1 endpoints that masters and agents share."""

import asyncio
import gzip
import re
from collections.abc import Callable, Hashable, Iterator, Mapping
from dataclasses import fields
from typing import Any, Final

import structlog
from aiohttp import web
from aiohttp.typedefs import Handler

from trimast.mesos.calls import JSON, Refusal
from trimast.mesos.facts import version_document
from trimast.mesos.json_pieces import Pieces, json_pieces
from trimast.mesos.logging_level import toggle
from trimast.mesos.metrics import system_stats
from trimast.mesos.record_stream import WRITE_TIMEOUT_S
from trimast.mesos.renderer import Renderer
from trimast.net.server.http_server import abort_connection

log = structlog.get_logger()

COMPRESSED_FROM_BYTES: Final = 1024
PIECE_BYTES: Final = 64 * 1024
_IN_A_THREAD_FROM_BYTES: Final = 64 * 1024
NOTHING_MORE: Final[Mapping[str, str]] = {}
_FAST: Final = 1
_FUNCTION: Final = re.compile(r"[A-Za-z_$][A-Za-z0-9_$.]{0,127}")


async def text_response(
    request: web.Request, body: bytes, more: Mapping[str, str] = NOTHING_MORE
) -> web.StreamResponse:
    """Send a JSON body, wrapped in JSONP if the request asks for it.

    Args:
        body: Must be ASCII, so that it is also valid in a script.
        more: Additional headers.

    Raises:
        Refusal: The parameter `jsonp` is not a valid function name.
    """
    function = request.query.get("jsonp")
    headers = {**more, "Content-Type": JSON}
    if function is not None:
        if _FUNCTION.fullmatch(function) is None:
            raise Refusal(400, "jsonp must be the name of a function")
        body = function.encode("ascii") + b"(" + body + b");"
        headers["Content-Type"] = "text/javascript"
    if len(body) >= COMPRESSED_FROM_BYTES and accepts_gzip(request):
        headers["Content-Encoding"] = "gzip"
        body = await _compressed(body)
    return await body_response(request, body, headers)


async def body_response(
    request: web.Request, body: bytes, headers: dict[str, str]
) -> web.StreamResponse:
    """Large bodies are sent in chunks, as the client reads them. Otherwise a copy would stay in
    memory for each slow client."""
    if len(body) <= PIECE_BYTES or request.method == "HEAD":
        return web.Response(body=body, headers=headers)
    response = web.StreamResponse(headers={**headers, "Content-Length": str(len(body))})
    try:
        async with asyncio.timeout(WRITE_TIMEOUT_S) as deadline:
            await response.prepare(request)
            for begin in range(0, len(body), PIECE_BYTES):
                await response.write(body[begin : begin + PIECE_BYTES])
                now_s = asyncio.get_running_loop().time()
                deadline.reschedule(now_s + WRITE_TIMEOUT_S)
            await response.write_eof()
    except TimeoutError:
        log.warning("slow_reader_disconnected", peer=request.remote)
        abort_connection(request)
    return response


def accepts_gzip(request: web.Request) -> bool:
    for part in request.headers.get("Accept-Encoding", "").split(","):
        name, _, quality = part.partition(";")
        if name.strip().lower() == "gzip":
            return quality.replace(" ", "").lower() not in {"q=0", "q=0.0", "q=0.00", "q=0.000"}
    return False


async def _compressed(body: bytes) -> bytes:
    if len(body) < _IN_A_THREAD_FROM_BYTES:
        return gzip.compress(body, _FAST, mtime=0)
    return await asyncio.to_thread(gzip.compress, body, _FAST, mtime=0)


def add_endpoint(app: web.Application, process: str, path: str, handler: Handler) -> None:
    """Serve `path` as Mesos does: also below the process name, and with `.json` or a subpath.

    Args:
        process: `facts.MASTER` or `facts.AGENT`.
    """
    handler = with_refusal_responses(handler)
    for prefix in ("", f"/{process}"):
        for ending in ("", ".json", "/{rest:.*}"):
            app.router.add_route("*", f"{prefix}{path}{ending}", handler)


def with_refusal_responses(handler: Handler) -> Handler:
    async def respond(request: web.Request) -> web.StreamResponse:
        try:
            return await handler(request)
        except Refusal as refusal:
            return refusal.as_response()

    return respond


async def json_response(
    request: web.Request, document: Any, more: Mapping[str, str] = NOTHING_MORE
) -> web.StreamResponse:
    """Return a JSON response with the additional headers in `more`.

    Raises:
        Refusal: `jsonp` is not a valid function name.
    """
    return await text_response(request, "".join(json_pieces(document)).encode("ascii"), more)


async def listing_response(
    request: web.Request, renderer: Renderer, key: Hashable, pieces: Callable[[], Pieces]
) -> web.StreamResponse:
    """Like `json_response`, but for large documents that several clients may request at once.

    Args:
        key: Identifies the listing. Requests with the same key share one rendering.
        pieces: Called when the rendering starts.

    Raises:
        Refusal: Too many listings are requested at once, or `pieces` raised it.
    """

    def begin() -> Iterator[bytes]:
        return (piece.encode("ascii") for piece in pieces())

    return await text_response(request, await renderer.render(key, begin))


def add_process_routes(
    app: web.Application,
    process: str,
    *,
    flags: Mapping[str, str],
    metrics: Callable[[], Mapping[str, float]],
) -> None:
    """Add the common endpoints for `facts.MASTER` or `facts.AGENT`."""

    def showing(document: Callable[[], object]) -> Handler:
        async def show(request: web.Request) -> web.StreamResponse:
            return await json_response(request, document())

        return show

    add_endpoint(app, process, "/flags", showing(lambda: {"flags": dict(flags)}))
    add_endpoint(app, process, "/version", showing(version_document))
    add_endpoint(app, process, "/metrics/snapshot", showing(metrics))
    add_endpoint(app, process, "/system/stats", showing(system_stats))
    add_endpoint(app, process, "/logging/toggle", toggle)
    add_endpoint(app, process, "/help", _help)


async def _help(_request: web.Request) -> web.StreamResponse:
    """Serve `/help`, where Mesos documents its endpoints."""
    return web.Response(
        text="This is Trimast. docs/reference/mesos-compatibility.md lists its Mesos endpoints.\n"
    )


def flags_of(config: Any, hidden: frozenset[str] = frozenset()) -> dict[str, str]:
    """Return the fields of a dataclass as strings, except `hidden` ones, which may be secret."""
    names = (field.name for field in fields(config))
    return {name: _text(getattr(config, name)) for name in names if name not in hidden}


def _text(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, tuple):
        return ",".join(map(str, value))
    if value is None:
        return ""
    return str(value)
