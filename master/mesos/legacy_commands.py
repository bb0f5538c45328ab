"""Serves the pre-v1 endpoints for maintenance, quotas and weights."""

import json
from collections.abc import Callable, Mapping
from typing import Final

from aiohttp import web
from aiohttp.typedefs import Handler
from google.protobuf.message import Message

from trimast.master.mesos import operator_queries
from trimast.master.mesos.operator_commands import OperatorCommands, log_command
from trimast.master.mesos.operator_queries import quota_status, weight_infos
from trimast.master.mesos.redirects import confirmed_leader
from trimast.master.registry.state import RegistryState
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import ActiveLeader
from trimast.mesos.calls import Refusal, check_method, read_body
from trimast.mesos.facts import MASTER
from trimast.mesos.json_parser import message_from_json
from trimast.mesos.json_writer import message_to_json
from trimast.mesos.legacy_routes import add_endpoint, text_response
from trimast.net.grpc.messages import BadMessage
from trimast.net.server.large_input import read_input
from trimast.protos.mesos.v1.master import master_pb2

_Call = master_pb2.Call
_BODIES: Final[Mapping[str, tuple[str, type]]] = {
    "SET_QUOTA": ("quota_request", dict),
    "UPDATE_WEIGHTS": ("weight_infos", list),
    "UPDATE_MAINTENANCE_SCHEDULE": ("schedule", dict),
    "START_MAINTENANCE": ("machines", list),
    "STOP_MAINTENANCE": ("machines", list),
}
"""For each call, the field that the request body fills, and the type of that field."""


async def execute_body(
    request: web.Request, leader: ActiveLeader, commands: OperatorCommands, name: str
) -> web.Response:
    """Execute the v1 call `name` with the request's body. Raises `Refusal` if it fails."""
    body = await read_body(request)
    call = await read_input(len(body), _parse_call, body, name)
    log_command(request, name)
    return await commands.execute(leader, call)


def _parse_call(body: bytes, name: str) -> _Call:
    """Parse a request body as a v1 call. Raises `Refusal` if it is invalid."""
    field, kind = _BODIES[name]
    try:
        value = json.loads(body)
        if not isinstance(value, kind):
            raise ValueError("Unexpected JSON type parsed")
        text = json.dumps({"type": name, name.lower(): {field: value}})
        return message_from_json(text.encode(), _Call)
    except (BadMessage, ValueError, RecursionError) as error:
        raise Refusal(400, f"Failed to parse {name} request JSON: {error}") from None


class MaintenanceEndpoints:
    def __init__(self, leader_check: LeaderCheck, commands: OperatorCommands) -> None:
        self._leader_check = leader_check
        self._commands = commands

    def mount(self, app: web.Application) -> None:
        plan = "UPDATE_MAINTENANCE_SCHEDULE"
        for path, handler in (
            (
                "/maintenance/schedule",
                self._make_handler(operator_queries.maintenance_schedule, plan),
            ),
            ("/maintenance/status", self._make_handler(operator_queries.maintenance_status)),
            ("/machine/down", self._make_handler(None, "START_MAINTENANCE")),
            ("/machine/up", self._make_handler(None, "STOP_MAINTENANCE")),
        ):
            add_endpoint(app, MASTER, path, handler)

    def _make_handler(
        self, document: Callable[[RegistryState], Message] | None, command: str = ""
    ) -> Handler:
        """Return the handler of one endpoint.

        Args:
            document: Builds the response to GET, or None if GET is not supported.
            command: The v1 call that POST executes.
        """
        methods: list[str] = []
        if document:
            methods.append("GET")
        if command:
            methods.append("POST")

        async def serve(request: web.Request) -> web.StreamResponse:
            leader = await confirmed_leader(self._leader_check, request)
            check_method(request, *methods)
            if document is None or request.method == "POST":
                return await execute_body(request, leader, self._commands, command)
            return await text_response(request, message_to_json(document(leader.state.registry)))

        return serve


class RoleEndpoints:
    def __init__(self, leader_check: LeaderCheck, commands: OperatorCommands) -> None:
        self._leader_check = leader_check
        self._commands = commands

    def mount(self, app: web.Application) -> None:
        add_endpoint(app, MASTER, "/quota", self._quota)
        add_endpoint(app, MASTER, "/weights", self._weights)

    async def _quota(self, request: web.Request) -> web.StreamResponse:
        leader = await confirmed_leader(self._leader_check, request)
        check_method(request, "GET", "POST", "DELETE")
        if request.method == "POST":
            return await execute_body(request, leader, self._commands, "SET_QUOTA")
        if request.method == "DELETE":
            call = _Call(type=_Call.REMOVE_QUOTA)
            call.remove_quota.role = request.match_info.get("rest", "")
            log_command(request, "REMOVE_QUOTA")
            return await self._commands.execute(leader, call)
        return await text_response(request, message_to_json(quota_status(leader.state.registry)))

    async def _weights(self, request: web.Request) -> web.StreamResponse:
        leader = await confirmed_leader(self._leader_check, request)
        check_method(request, "GET", "PUT")
        if request.method == "PUT":
            return await execute_body(request, leader, self._commands, "UPDATE_WEIGHTS")
        infos = map(message_to_json, weight_infos(leader.state.registry))
        return await text_response(request, b"[" + b",".join(infos) + b"]")
