"""Mounts routes on a real router, for a master that leads without a log."""

from types import SimpleNamespace
from typing import Any

from aiohttp import web

from trimast.master.api.router import Router
from trimast.master.registry.state import RegistryState
from trimast.master.server.change_watch import ChangeWatch
from trimast.master.server.operator_requests import OperatorRequests
from trimast.net.server.http_server import new_application


def application(owner: object, registry: RegistryState, state: object = None) -> web.Application:
    async def is_confirmed() -> bool:
        return True

    leader_check: Any = SimpleNamespace(
        leadership=SimpleNamespace(leader=SimpleNamespace(state=state)),
        directory=SimpleNamespace(masters={}),
        replicated_log=SimpleNamespace(applied_index=0),
        is_confirmed=is_confirmed,
    )
    app = new_application()
    Router(leader_check, registry, OperatorRequests(), ChangeWatch(registry)).mount(app, [owner])
    return app
