"""Executes the commands of pre-v1 endpoints, whose request body is JSON."""

import json
from collections.abc import Mapping
from typing import Final

from aiohttp import web

from master.edge.leadership import ActiveLeader
from master.edge.mesos.operator_commands import OperatorCommands, log_command
from protos.mesos.v1.master import master_pb2
from trimast.edge.large_input import read_input
from trimast.edge.mesos.calls import Refusal, read_body
from trimast.edge.mesos.json_reading import message_from_json
from trimast.edge.wire.bad_message import BadMessage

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
