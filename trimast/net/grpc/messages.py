"""Validates incoming protobuf messages, and groups outgoing ones into batches."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sized
from contextlib import suppress
from functools import cache, wraps
from itertools import count
from typing import Any, Final

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError, EncodeError, Message
from google.protobuf.message_factory import GetMessageClass

from trimast.model.strings import truncate_error

RESOURCES_MAX: Final = 1_000
RESOURCE_NAMES_CHARS_MAX: Final = 256 * 1024
"""The limit for one call. It is about twice the longest `Kind.text` of a valid volume."""
_SHORT_NAME_CHARS_MAX: Final = 256


class BadMessage(ValueError):
    """An invalid message. The text names the problem and, if useful, the expected value."""

    def __init__(self, text: str) -> None:
        super().__init__(truncate_error(text))


def reads_a_message[**Arguments, Value](
    read: Callable[Arguments, Value],
) -> Callable[Arguments, Value]:
    """Wrap a function that converts a client's message, so that it raises only `BadMessage`.

    A conversion has no side effects, so any exception means that the message is invalid.
    """

    @wraps(read)
    def reading(*arguments: Arguments.args, **named: Arguments.kwargs) -> Value:
        try:
            return read(*arguments, **named)
        except BadMessage:
            raise
        except Exception as error:
            text = f"the message cannot be read: {type(error).__name__}: {error}"
            raise BadMessage(text) from error

    return reading


def check_resource_count(messages: Sized) -> None:
    """Raise BadMessage for too many resources or attributes, which would stall a leader."""
    if len(messages) > RESOURCES_MAX:
        raise BadMessage(
            f"too many resources or attributes: {len(messages)}; at most {RESOURCES_MAX} "
            "are allowed"
        )


def check_resource_names(names: Iterable[str]) -> None:
    """Raise BadMessage if the names of all resources in a call are too long together.

    A name includes its reservation and volume, which the leader decodes and encodes character by
    character. A short name counts only once, so that thousands of tasks can share a reservation.
    """
    chars = 0
    for name, occurrences in Counter(names).items():
        if len(name) <= _SHORT_NAME_CHARS_MAX:
            chars += len(name)
        else:
            chars += len(name) * occurrences
    if chars > RESOURCE_NAMES_CHARS_MAX:
        raise BadMessage(
            f"the names, reservations and volumes of the resources have {chars} characters when"
            f" percent-encoded, and {RESOURCE_NAMES_CHARS_MAX} are allowed in one call"
        )


def missing_fields(message: Message) -> str:
    """Return the missing required fields, or "" if there are none."""
    try:
        message.SerializeToString()
    except EncodeError as error:
        return str(error)  # The library lists them only in the text of this exception.
    return ""


# UTF-8 validation. Protobuf validates strings only in proto3. In proto2, which all Mesos messages
# use, it returns invalid strings as `bytes`, which would cause errors far away from the API.

MESSAGES_MAX: Final = 150_000
"""The maximum number of nested messages in one message."""
_MESSAGE_BYTES_MIN: Final = 2
"""The size of an empty nested message: its tag and its length."""

_Parts = Callable[[Any], Iterable[Any]]
"""Returns the strings or messages in the value of a field."""


def valid_text(text: str) -> str:
    """Return a string field, or raise BadMessage. This is cheaper than `check_text`."""
    if type(text) is not str:
        raise BadMessage(f"{text!r} is not valid UTF-8")
    return text


def check_text(message: Message) -> None:
    """Raise BadMessage if a string is invalid, or if the message has too many parts."""
    data = message.SerializePartialToString()
    if len(data) < _MESSAGE_BYTES_MIN * MESSAGES_MAX:
        with suppress(DecodeError):
            _strict_twin(message.DESCRIPTOR).FromString(data)
            return
    path = _first_invalid(message, count(1))
    if path is not None:
        raise BadMessage(f"'{'.'.join(path)}' is not valid UTF-8")


@cache
def _strict_twin(root: Descriptor) -> type[Message]:
    """Return a proto3 message type with the string fields of `root`.

    Its parser validates them many times faster than `_first_invalid`, but does not locate the
    error.
    """
    file = FileDescriptorProto(name="twin.proto", syntax="proto3")
    kinds = [root]
    for number, kind in enumerate(kinds):  # The list grows meanwhile.
        twin = file.message_type.add(name=f"M{number}")
        for field in filter(_may_have_text, kind.fields):
            copy = twin.field.add(name=f"f{field.number}", number=field.number)
            copy.type = copy.TYPE_STRING
            copy.label = copy.LABEL_OPTIONAL
            if field.message_type is not None:
                if field.message_type not in kinds:
                    kinds.append(field.message_type)
                copy.type = copy.TYPE_MESSAGE
                copy.type_name = f"M{kinds.index(field.message_type)}"
    pool = DescriptorPool()
    pool.Add(file)
    return GetMessageClass(pool.FindMessageTypeByName("M0"))


def _may_have_text(field: FieldDescriptor) -> bool:
    return field.type in (FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_MESSAGE)


def _first_invalid(message: Message, visited: Iterator[int]) -> tuple[str, ...] | None:
    """Return the path of field names to the first invalid string, or None."""
    if next(visited) > MESSAGES_MAX:
        raise BadMessage(f"it has more than {MESSAGES_MAX} messages in it")
    plan = _plan_of(message.DESCRIPTOR)
    for field, value in message.ListFields():
        if field not in plan:
            continue
        for part in plan[field](value):
            if type(part) is bytes:
                return (field.name,)
            if type(part) is not str and (path := _first_invalid(part, visited)):
                return (field.name, *path)
    return None


@cache
def _plan_of(kind: Descriptor) -> Mapping[FieldDescriptor, _Parts]:
    return {field: _parts_of(field) for field in kind.fields if _may_have_text(field)}


def _parts_of(field: FieldDescriptor) -> _Parts:
    entry = field.message_type
    if entry is None or not entry.GetOptions().map_entry:
        if field.is_repeated:
            return iter
        return lambda value: (value,)
    in_keys, in_values = map(_may_have_text, entry.fields)

    def parts_of_map(entries: Any) -> Iterator[Any]:
        if in_keys:
            yield from entries
        if in_values:
            yield from entries.values()

    return parts_of_map


BATCH_BYTES_MAX: Final = 512 * 1024


def in_batches[MessageT: Message](
    messages: Iterable[MessageT], *, bytes_max: int = BATCH_BYTES_MAX
) -> Iterator[list[MessageT]]:
    """Yield non-empty batches in order. A message above `bytes_max` gets its own batch."""
    batch: list[MessageT] = []
    batch_bytes = 0
    for message in messages:
        size_bytes = message.ByteSize()
        if batch and batch_bytes + size_bytes > bytes_max:
            yield batch
            batch = []
            batch_bytes = 0
        batch.append(message)
        batch_bytes += size_bytes
    if batch:
        yield batch
