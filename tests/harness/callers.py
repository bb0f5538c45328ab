"""Names the caller of the requests to a server that has no authentication."""

from aiohttp import web
from aiohttp.typedefs import Handler

from trimast.auth.principal import Principal, acting_for


def authenticate_as(app: web.Application, caller: Principal) -> None:
    """Set the caller for the duration of each request, as the real middleware does."""

    @web.middleware
    async def authenticate(request: web.Request, handler: Handler) -> web.StreamResponse:
        with acting_for(caller):
            return await handler(request)

    app.middlewares.append(authenticate)
