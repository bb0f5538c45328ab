"""Serves the endpoints that Mesos had before its v1 API: many paths, any method, plain JSON."""

from collections.abc import Awaitable, Callable, Hashable, Iterator, Mapping
from typing import Any

from aiohttp import web

from trimast.edge.mesos.calls import Refusal
from trimast.edge.mesos.json_pieces import Pieces, json_pieces
from trimast.edge.mesos.rendering import Renderer
from trimast.edge.mesos.responses import NOTHING_MORE, text_response

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


def add_endpoint(app: web.Application, process: str, path: str, handler: Handler) -> None:
    """Serve `path` as Mesos does: also below the process name, with `.json` or more path behind.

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
