"""Serves `/maintenance/...` and `/machine/...`, as Mesos did before its v1 API."""

from collections.abc import Callable

from aiohttp import web
from google.protobuf.message import Message

from master.edge.leader_check import LeaderCheck
from master.edge.mesos import maintenance_queries
from master.edge.mesos.body_commands import execute_body
from master.edge.mesos.operator_commands import OperatorCommands
from master.edge.mesos.redirecting import confirmed_leader, leader_or_redirect
from master.registry.state import RegistryState
from trimast.edge.mesos.calls import check_method
from trimast.edge.mesos.endpoints import Handler, add_endpoint
from trimast.edge.mesos.facts import MASTER
from trimast.edge.mesos.json_writing import message_to_json
from trimast.edge.mesos.responses import text_response


class MaintenanceEndpoints:
    def __init__(self, leader_check: LeaderCheck, commands: OperatorCommands) -> None:
        self._leader_check = leader_check
        self._commands = commands

    def mount(self, app: web.Application) -> None:
        plan = "UPDATE_MAINTENANCE_SCHEDULE"
        for path, handler in (
            ("/maintenance/schedule", self._make_handler(maintenance_queries.schedule, plan)),
            ("/maintenance/status", self._make_handler(maintenance_queries.status)),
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
        methods = [*(["GET"] if document else []), *(["POST"] if command else [])]

        async def serve(request: web.Request) -> web.StreamResponse:
            leader = leader_or_redirect(self._leader_check, request)
            check_method(request, *methods)
            if document is None or request.method == "POST":
                return await execute_body(request, leader, self._commands, command)
            leader = await confirmed_leader(self._leader_check, request)
            return await text_response(request, message_to_json(document(leader.state.registry)))

        return serve
