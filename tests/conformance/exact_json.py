"""Checks JSON as strict clients do, which drop messages with unknown or missing fields."""

from collections.abc import Iterator
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

_NUMBERS = {
    FieldDescriptor.CPPTYPE_INT32: int,
    FieldDescriptor.CPPTYPE_INT64: int,
    FieldDescriptor.CPPTYPE_UINT32: int,
    FieldDescriptor.CPPTYPE_UINT64: int,
    FieldDescriptor.CPPTYPE_BOOL: bool,
    FieldDescriptor.CPPTYPE_STRING: str,
}
_WITH_EMPTY_LISTS = {"GetTasks", "GetExecutors", "GetFrameworks", "GetAgents"}


def find_errors(value: Any, message: type[Message]) -> Iterator[str]:
    """Yields every unknown or missing field."""
    return _find_errors(value, message.DESCRIPTOR, "")


def _find_errors(value: Any, descriptor: Any, path: str) -> Iterator[str]:
    where = path or descriptor.name
    if not isinstance(value, dict):
        yield f"{where} is no object"
        return
    fields = descriptor.fields_by_name
    for name in value.keys() - fields.keys():
        yield f"{where} has {name}, which is not known"
    for field in descriptor.fields:
        if field.name not in value:
            if field.is_required:
                yield f"{where} lacks {field.name}"
        elif field.is_repeated and not _is_map(field):
            may_be_empty = descriptor.name in _WITH_EMPTY_LISTS
            if value[field.name] != [] or not may_be_empty:
                yield from _find_list_errors(value[field.name], field, f"{where}.{field.name}")
        else:
            yield from _find_value_errors(value[field.name], field, f"{where}.{field.name}")


def _find_list_errors(value: Any, field: FieldDescriptor, path: str) -> Iterator[str]:
    if not isinstance(value, list) or not value:
        yield f"{path} is no list with something in it"
        return
    for number, one in enumerate(value):
        yield from _find_value_errors(one, field, f"{path}[{number}]")


def _find_value_errors(value: Any, field: FieldDescriptor, path: str) -> Iterator[str]:
    if _is_map(field):
        if not isinstance(value, dict):
            yield f"{path} is no object"
    elif field.message_type is not None:
        yield from _find_errors(value, field.message_type, path)
    elif field.enum_type is not None:
        if value not in field.enum_type.values_by_name:
            yield f"{path} is {value!r}, which is no name of a {field.enum_type.name}"
    elif field.cpp_type in _NUMBERS:
        if type(value) is not _NUMBERS[field.cpp_type]:
            yield f"{path} is {value!r}"
    elif isinstance(value, bool) or not isinstance(value, int | float):
        yield f"{path} is {value!r}, which is no number"


def _is_map(field: FieldDescriptor) -> bool:
    return field.message_type is not None and field.message_type.GetOptions().map_entry
