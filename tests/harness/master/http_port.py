"""Serves some routes of a master that does not lead."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

from tests.harness.callers import authenticate_as
from trimast.auth.principal import ANYBODY, Principal
from trimast.master.api.router import Router
from trimast.master.registry.state import RegistryState
from trimast.master.server.change_watch import ChangeWatch
from trimast.master.server.operator_requests import OperatorRequests
from trimast.net.server.http_server import HttpServer, new_application


@asynccontextmanager
async def http_port(*routes: object, caller: Principal = ANYBODY) -> AsyncIterator[str]:
    leader_check: Any = SimpleNamespace(
        leadership=SimpleNamespace(leader=None),
        directory=SimpleNamespace(masters={}),
        replicated_log=SimpleNamespace(applied_index=0),
    )
    app = new_application()
    authenticate_as(app, caller)
    registry = RegistryState()
    Router(leader_check, registry, OperatorRequests(), ChangeWatch(registry)).mount(app, routes)
    server = HttpServer(app, host="127.0.0.1", port=0)
    await server.start()
    try:
        yield server.address
    finally:
        await server.stop()
