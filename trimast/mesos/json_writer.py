"""Writes messages as JSON like Mesos does: on one line, in ASCII.

Differences from protobuf's own JSON mapping: field names are those of the .proto file, 64-bit
integers are numbers, and unset fields with an explicit default are included. So are the empty lists
of the responses that list tasks, executors, frameworks and agents.
"""

import base64
import json
import math
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from typing import Any, Final, NamedTuple

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

_Convert = Callable[[Any], Any]
_to_json: Final = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode
_FLOATS: Final = {FieldDescriptor.TYPE_DOUBLE, FieldDescriptor.TYPE_FLOAT}
_FRAMEWORKS: Final = ("frameworks", "completed_frameworks")
_WRITTEN_IF_EMPTY: Final = {
    "mesos.v1.master.Response.GetTasks": ("tasks", "unreachable_tasks", "completed_tasks"),
    "mesos.v1.master.Response.GetExecutors": ("executors",),
    "mesos.v1.master.Response.GetFrameworks": _FRAMEWORKS,
    "mesos.v1.master.Response.GetAgents": ("agents", "recovered_agents"),
    "mesos.v1.agent.Response.GetTasks": (
        *("pending_tasks", "queued_tasks", "launched_tasks", "terminated_tasks"),
        "completed_tasks",
    ),
    "mesos.v1.agent.Response.GetExecutors": ("executors", "completed_executors"),
    "mesos.v1.agent.Response.GetFrameworks": _FRAMEWORKS,
}
"""The lists that are written even if empty, by message type. Mesos omits all other empty lists."""


class _Plan(NamedTuple):
    """Describes how to write messages of one type.

    Attributes:
        fields: Name and conversion of each field, by number; None if the value needs no conversion.
        defaults: Values of unset fields and empty lists, by name.
    """

    fields: dict[int, tuple[str, _Convert | None]]
    defaults: tuple[tuple[str, Any], ...]


def message_to_json(message: Message) -> bytes:
    """Return the message as JSON without line breaks."""
    return _to_json(_to_object(message)).encode("ascii")


def message_document(message: Message) -> dict[str, Any]:
    """Return the message as a JSON object, to be embedded in another document."""
    return _to_object(message)


def json_pieces(message: Message, whole_bytes: int = 4096) -> Iterator[str]:
    """Yield the JSON of a large message in small pieces."""
    if message.ByteSize() <= whole_bytes:
        yield _to_json(_to_object(message))
        return
    plan = _plan_of(message.DESCRIPTOR)
    set_names: set[str] = set()
    before = "{"
    for field, value in message.ListFields():
        name, convert = plan.fields[field.number]
        set_names.add(name)
        yield f'{before}"{name}":'
        before = ","
        if field.message_type is None or field.message_type.GetOptions().map_entry:
            if convert is None:
                yield _to_json(value)
            else:
                yield _to_json(convert(value))
        elif field.is_repeated:
            yield from _list_pieces(value, whole_bytes)
        else:
            yield from json_pieces(value, whole_bytes)
    for name, value in plan.defaults:
        if name not in set_names:
            yield f'{before}"{name}":{_to_json(value)}'
            before = ","
    if before == "{":
        yield "{}"
    else:
        yield "}"


def _list_pieces(messages: Iterable[Message], whole_bytes: int) -> Iterator[str]:
    before = "["
    for message in messages:
        yield before
        yield from json_pieces(message, whole_bytes)
        before = ","
    yield "]"


def _to_object(message: Message) -> dict[str, Any]:
    plan = _plan_of(message.DESCRIPTOR)
    written: dict[str, Any] = {}
    for field, value in message.ListFields():
        name, convert = plan.fields[field.number]
        written[name] = value if convert is None else convert(value)
    for name, value in plan.defaults:
        if name not in written:
            written[name] = value
    return written


@cache
def _plan_of(descriptor: Descriptor) -> _Plan:
    defaults = [(f.name, _default_of(f)) for f in descriptor.fields if _shows_default(f)]
    lists = [(name, ()) for name in _WRITTEN_IF_EMPTY.get(descriptor.full_name, ())]
    return _Plan(
        {field.number: (field.name, _convert_of(field)) for field in descriptor.fields},
        (*defaults, *lists),
    )


def _shows_default(field: FieldDescriptor) -> bool:
    return field.has_default_value and not field.GetOptions().deprecated


def _default_of(field: FieldDescriptor) -> Any:
    convert = _convert_one_of(field)
    if convert is None:
        return field.default_value
    return convert(field.default_value)


def _convert_of(field: FieldDescriptor) -> _Convert | None:
    kind = field.message_type
    if kind is not None and kind.GetOptions().map_entry:
        return _map_convert(kind.fields_by_name["value"])
    convert_element = _convert_one_of(field)
    if not field.is_repeated:
        return convert_element
    if convert_element is None:
        return list
    convert = convert_element
    return lambda values: [convert(value) for value in values]


def _map_convert(value_field: FieldDescriptor) -> _Convert:
    convert = _convert_one_of(value_field) or (lambda value: value)
    return lambda entries: {_key_text(key): convert(entries[key]) for key in sorted(entries)}


def _key_text(key: object) -> str:
    if isinstance(key, bool):
        return str(key).lower()
    return str(key)


def _convert_one_of(field: FieldDescriptor) -> _Convert | None:
    if field.message_type is not None:
        return _to_object
    if field.enum_type is not None:
        names = {number: value.name for number, value in field.enum_type.values_by_number.items()}
        return lambda number: names.get(number, number)
    if field.type == FieldDescriptor.TYPE_BYTES:
        return lambda data: base64.b64encode(data).decode("ascii")
    if field.type in _FLOATS:
        return _number
    return None


def _number(value: float) -> float | str:
    """Return the number, or its protobuf name if JSON cannot represent it."""
    if math.isfinite(value):
        return value
    if math.isnan(value):
        return "NaN"
    if value > 0:
        return "Infinity"
    return "-Infinity"
