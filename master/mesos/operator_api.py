"""Serves the v1 operator API of Mesos (`POST /api/v1`) and the routes for files."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from aiohttp import web

from trimast.master.mesos.master_info import MasterDescription, master_info
from trimast.master.mesos.operator_commands import COMMANDS, OperatorCommands, log_command
from trimast.master.mesos.operator_queries import CLUSTER_QUERIES, MAINTENANCE_QUERIES, ROLE_QUERIES
from trimast.master.mesos.operator_stream import OperatorStream
from trimast.master.mesos.redirects import NO_LEADER, confirmed_leader, leader_or_redirect
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import ActiveLeader
from trimast.master.views.registry_view import take_view
from trimast.mesos.calls import Refusal, accepted_type, encoded, in_slices, read_call
from trimast.mesos.facts import MASTER
from trimast.mesos.legacy_routes import (
    add_endpoint,
    body_response,
    json_response,
    with_refusal_responses,
)
from trimast.mesos.logging_level import set_by_call
from trimast.mesos.operator_calls import (
    check_call,
    empty_response,
    fill_process_response,
    name_of,
    not_supported,
)
from trimast.mesos.renderer import Renderer
from trimast.protos.mesos.v1.master import master_pb2

_Call = master_pb2.Call

PROCESS_CALLS: Final = frozenset(
    {
        *(_Call.GET_HEALTH, _Call.GET_FLAGS, _Call.GET_VERSION, _Call.GET_METRICS),
        *(_Call.GET_MASTER, _Call.GET_LOGGING_LEVEL, _Call.SET_LOGGING_LEVEL),
    }
)
LEADER_QUERIES: Final = {**ROLE_QUERIES, **MAINTENANCE_QUERIES}
FILE_QUERIES: Final = frozenset({_Call.LIST_FILES, _Call.READ_FILE})
SUPPORTED: Final = frozenset(
    {_Call.SUBSCRIBE, *CLUSTER_QUERIES, *LEADER_QUERIES, *PROCESS_CALLS, *FILE_QUERIES, *COMMANDS}
)


class OperatorApi:
    def __init__(
        self,
        leader_check: LeaderCheck,
        renderer: Renderer,
        description: MasterDescription,
        metrics: Callable[[], Mapping[str, float]],
        stream: OperatorStream,
        commands: OperatorCommands,
        count: Callable[[str, str], None],
    ) -> None:
        self._leader_check = leader_check
        self._renderer = renderer
        self._description = description
        self._metrics = metrics
        self._stream = stream
        self._commands = commands
        self._count = count

    def mount(self, app: web.Application) -> None:
        handler = with_refusal_responses(self._handle)
        for prefix in ("", f"/{MASTER}"):
            app.router.add_route("*", f"{prefix}/api/v1", handler)
            app.router.add_route("*", f"{prefix}/api/v1/{{rest:.*}}", handler)

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        leader = leader_or_redirect(self._leader_check, request)
        call = await read_call(request, _Call)
        check(call)
        name = name_of(call)
        self._count("operator", name)
        if call.type in COMMANDS:
            leader = await confirmed_leader(self._leader_check, request)
            log_command(request, name)
            return await self._commands.execute(leader, call)
        if call.type == _Call.SET_LOGGING_LEVEL:
            log_command(request, name)
            return set_by_call(call)
        if call.type in FILE_QUERIES:
            raise Refusal(404, NO_FILES)
        content_type = accepted_type(request)
        if call.type == _Call.SUBSCRIBE:
            leader = await confirmed_leader(self._leader_check, request)
            return await self._stream.serve(request, leader, content_type)
        if call.type in CLUSTER_QUERIES or call.type in LEADER_QUERIES:
            body = await self._listing(request, call, content_type)
        else:
            body = encoded(self._about_master(leader, name), content_type)
        return await body_response(request, body, {"Content-Type": content_type})

    async def _listing(self, request: web.Request, call: _Call, content_type: str) -> bytes:
        leader = await confirmed_leader(self._leader_check, request)

        def begin() -> Iterator[bytes]:
            # Capture the view only when rendering starts, so that later requests can share it.
            if self._leader_check.leadership.leader is not leader:
                raise Refusal(503, NO_LEADER)
            response = empty_response(master_pb2.Response, name_of(call))
            if call.type in LEADER_QUERIES:
                steps = LEADER_QUERIES[call.type](response, leader.state)
            else:
                steps = CLUSTER_QUERIES[call.type](response, take_view(leader.state))
            return in_slices(response, steps, content_type)

        return await self._renderer.render((call.type, content_type), begin)

    def _about_master(self, leader: ActiveLeader, name: str) -> master_pb2.Response:
        response = empty_response(master_pb2.Response, name)
        if name == "GET_MASTER":
            master = response.get_master
            master.master_info.CopyFrom(master_info(self._description.directory))
            master.start_time = self._description.started_s
            master.elected_time = leader.began_at_ms / 1000
        else:
            flags = self._description.flags
            fill_process_response(response, name, flags=flags, metrics=self._metrics)
        return response


def check(call: _Call) -> None:
    """Raise `Refusal` if the call is invalid or not supported."""
    check_call(call, MASTER)
    if call.type not in SUPPORTED:
        raise not_supported(name_of(call))


WITHOUT_FILES: Final = ("/files/browse", "/files/download", "/files/read")
NO_FILES: Final = "Masters serve no files: they log to standard error"
_NOTHING: Final[Mapping[str, Any]] = {}


def add_file_routes(app: web.Application) -> None:
    async def no_files(_request: web.Request) -> web.StreamResponse:
        raise Refusal(404, NO_FILES)

    async def paths(request: web.Request) -> web.StreamResponse:
        return await json_response(request, _NOTHING)

    for path in WITHOUT_FILES:
        add_endpoint(app, MASTER, path, no_files)
    add_endpoint(app, MASTER, "/files/debug", paths)
