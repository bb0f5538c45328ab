"""Calls of the Mesos API over HTTP, as JSON and protobuf."""

import json
from random import Random
from typing import Any, Final

from tests.fuzz.end_to_end.document_mutations import change_document, document_to_bytes
from tests.fuzz.end_to_end.message_mutations import change_message, message_to_bytes
from tests.fuzz.end_to_end.requests import HttpRequest, KnownIds, Port
from tests.fuzz.end_to_end.scheduler_calls import add_reserved_disk, add_volume, scheduler_call
from trimast.mesos.json_writer import message_to_json
from trimast.protos.mesos.v1.agent import agent_pb2
from trimast.protos.mesos.v1.executor import executor_pb2
from trimast.protos.mesos.v1.master import master_pb2

_OPERATOR: Final = "/api/v1"


def mesos_request(random: Random, known: KnownIds) -> HttpRequest:
    kind = random.randrange(10)
    if kind < 6:
        call: Any = scheduler_call(random, known)
        stream = {"Mesos-Stream-Id": known.stream_id}
        return _request(random, Port.LEADER, f"{_OPERATOR}/scheduler", call, stream)
    if kind < 8:
        return _request(random, Port.LEADER, _OPERATOR, _operator_call(random, known))
    if kind < 9:
        return _request(random, Port.AGENT, _OPERATOR, _agent_call(random, known))
    return _request(random, Port.AGENT, f"{_OPERATOR}/executor", _executor_call(random, known))


def _request(
    random: Random, to: Port, target: str, call: Any, headers: dict[str, str] | None = None
) -> HttpRequest:
    name = f"{to} {target} {type(call).Type.Name(call.type)}"
    if random.randrange(2):
        change = change_message(random, call)
        body, content_type = message_to_bytes(call), "application/x-protobuf"
    else:
        document = json.loads(message_to_json(call))
        change = change_document(random, document)
        body, content_type = document_to_bytes(document), "application/json"
    return HttpRequest(
        call=name,
        change=change,
        to=to,
        method="POST",
        target=target,
        body=body,
        headers={"Content-Type": content_type, **(headers or {})},
    )


def _operator_call(random: Random, known: KnownIds) -> Any:
    call = _call_of_any_type(random, master_pb2.Call)
    for field, body in call.ListFields():
        if field.message_type is None:
            continue
        names = body.DESCRIPTOR.fields_by_name
        if "agent_id" in names:
            body.agent_id.value = known.agent_id
        for name in {"resources", "volumes"} & set(names):
            add_reserved_disk(getattr(body, name))
            if name == "volumes":
                add_volume(body.volumes[0])
        if "quota_configs" in names:
            body.quota_configs.add(role="q").limits["cpus"].value = 1
        if "quota_request" in names:
            body.quota_request.role = "q"
            body.quota_request.guarantee.add(name="cpus", type=0).scalar.value = 1
        if "weight_infos" in names:
            body.weight_infos.add(role="q", weight=2.5)
    return call


def _agent_call(random: Random, known: KnownIds) -> Any:
    call = _call_of_any_type(random, agent_pb2.Call)
    for field, body in call.ListFields():
        if field.message_type is None:
            continue
        names = body.DESCRIPTOR.fields_by_name
        if "container_id" in names:
            body.container_id.value, body.container_id.parent.value = "nested", known.task_id
        if "command" in names:
            body.command.value = "true"
        if "path" in names:
            body.path = f"/frameworks/{known.framework_id}/executors/{known.task_id}/latest/stdout"
    return call


def _executor_call(random: Random, known: KnownIds) -> Any:
    call = _call_of_any_type(random, executor_pb2.Call)
    call.framework_id.value, call.executor_id.value = known.framework_id, known.task_id
    return call


def _call_of_any_type(random: Random, kind: Any) -> Any:
    """With its body, if calls of this type have one."""
    call = kind(type=random.choice(kind.Type.values()))
    name = kind.Type.Name(call.type).lower()
    if name in kind.DESCRIPTOR.fields_by_name:
        getattr(call, name).SetInParent()
    return call
