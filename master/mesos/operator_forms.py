"""Accepts commands of operators as HTML forms, as Mesos did before its v1 API."""

import json
from collections.abc import Mapping
from typing import Final
from urllib.parse import parse_qsl

from aiohttp import web
from aiohttp.typedefs import Handler

from trimast.master.mesos.operator_commands import OperatorCommands, log_command
from trimast.master.mesos.redirects import confirmed_leader
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import ActiveLeader
from trimast.mesos.calls import Refusal, check_method, read_body
from trimast.mesos.facts import MASTER
from trimast.mesos.json_parser import message_from_json
from trimast.mesos.legacy_routes import add_endpoint
from trimast.net.grpc.messages import BadMessage
from trimast.net.server.large_input import read_input
from trimast.protos.mesos.v1.master import master_pb2

FIELDS_MAX: Final = 100

_Call = master_pb2.Call
_ABOUT_RESOURCES: Final = {
    "/reserve": ("RESERVE_RESOURCES", "resources"),
    "/unreserve": ("UNRESERVE_RESOURCES", "resources"),
    "/create-volumes": ("CREATE_VOLUMES", "volumes"),
    "/destroy-volumes": ("DESTROY_VOLUMES", "volumes"),
}
"""The matching call of the v1 API, and the form field with its resources."""


class OperatorForms:
    def __init__(self, leader_check: LeaderCheck, commands: OperatorCommands) -> None:
        self._leader_check = leader_check
        self._commands = commands

    def mount(self, app: web.Application) -> None:
        add_endpoint(app, MASTER, "/teardown", self._tear_down)
        for path, (call, listed) in _ABOUT_RESOURCES.items():
            add_endpoint(app, MASTER, path, self._make_handler(call, listed))

    async def _tear_down(self, request: web.Request) -> web.Response:
        leader, form = await self._read_form(request)
        framework_id = _value(form, "frameworkId")
        log_command(request, "TEARDOWN")
        await self._commands.tear_down(leader, framework_id)
        return web.Response(status=200)

    def _make_handler(self, call_name: str, listed: str) -> Handler:
        async def convert(request: web.Request) -> web.Response:
            leader, form = await self._read_form(request)
            agent_id = _value(form, "slaveId")
            resources = _value(form, listed)
            log_command(request, call_name)
            call = await read_input(len(resources), _call, call_name, agent_id, listed, resources)
            return await self._commands.execute(leader, call)

        return convert

    async def _read_form(self, request: web.Request) -> tuple[ActiveLeader, Mapping[str, str]]:
        """Return the leader and the form's fields. Raises `Redirect` or `Refusal`."""
        leader = await confirmed_leader(self._leader_check, request)
        check_method(request, "POST")
        body = await read_body(request)
        return leader, await read_input(len(body), _parse_form, body)


def _parse_form(body: bytes) -> dict[str, str]:
    """Parse a form. Raises `Refusal` if it is invalid."""
    try:
        return dict(parse_qsl(body.decode("utf-8", "replace"), max_num_fields=FIELDS_MAX))
    except ValueError:
        raise Refusal(400, f"A form may have at most {FIELDS_MAX} fields") from None


def _value(form: Mapping[str, str], name: str) -> str:
    value = form.get(name)
    if not value:
        raise Refusal(400, f"Missing '{name}' query parameter in the request body")
    return value


def _call(name: str, agent_id: str, listed: str, resources: str) -> master_pb2.Call:
    """Build a v1 call from a form. `resources` is a JSON list."""
    try:
        body = {"agent_id": {"value": agent_id}, listed: json.loads(resources)}
        text = json.dumps({"type": name, name.lower(): body}).encode()
        return message_from_json(text, _Call)
    except ValueError, RecursionError:
        raise Refusal(400, f"Error in parsing '{listed}' query parameter") from None
    except BadMessage as error:
        raise Refusal(400, f"Error in parsing '{listed}' query parameter: {error}") from None
