"""Serves `/quota` and `/weights`, as Mesos did before its v1 API."""

from aiohttp import web

from master.edge.leader_check import LeaderCheck
from master.edge.mesos.body_commands import execute_body
from master.edge.mesos.operator_commands import OperatorCommands, log_command
from master.edge.mesos.redirecting import confirmed_leader, leader_or_redirect
from master.edge.mesos.role_queries import quota_status, weight_infos
from protos.mesos.v1.master import master_pb2
from trimast.edge.mesos.calls import check_method
from trimast.edge.mesos.endpoints import add_endpoint
from trimast.edge.mesos.facts import MASTER
from trimast.edge.mesos.json_writing import message_to_json
from trimast.edge.mesos.responses import text_response

_Call = master_pb2.Call


class RoleEndpoints:
    def __init__(self, leader_check: LeaderCheck, commands: OperatorCommands) -> None:
        self._leader_check = leader_check
        self._commands = commands

    def mount(self, app: web.Application) -> None:
        add_endpoint(app, MASTER, "/quota", self._quota)
        add_endpoint(app, MASTER, "/weights", self._weights)

    async def _quota(self, request: web.Request) -> web.StreamResponse:
        leader = leader_or_redirect(self._leader_check, request)
        check_method(request, "GET", "POST", "DELETE")
        if request.method == "POST":
            return await execute_body(request, leader, self._commands, "SET_QUOTA")
        if request.method == "DELETE":
            call = _Call(type=_Call.REMOVE_QUOTA)
            call.remove_quota.role = request.match_info.get("rest", "")
            log_command(request, "REMOVE_QUOTA")
            return await self._commands.execute(leader, call)
        leader = await confirmed_leader(self._leader_check, request)
        return await text_response(request, message_to_json(quota_status(leader.state.registry)))

    async def _weights(self, request: web.Request) -> web.StreamResponse:
        leader = leader_or_redirect(self._leader_check, request)
        check_method(request, "GET", "PUT")
        if request.method == "PUT":
            return await execute_body(request, leader, self._commands, "UPDATE_WEIGHTS")
        leader = await confirmed_leader(self._leader_check, request)
        infos = map(message_to_json, weight_infos(leader.state.registry))
        return await text_response(request, b"[" + b",".join(infos) + b"]")
