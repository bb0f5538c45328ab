"""Converts values to protobuf messages whose fields have the same names, and back.

The functions are generated once for each pair of types, as in `dataclasses`, and are as fast as
handwritten ones. A field that exists on only one side is an error at import time.
"""

import types
from collections.abc import Callable, Iterable, Mapping
from dataclasses import MISSING, dataclass, fields, is_dataclass
from enum import Enum
from functools import cache
from textwrap import indent
from typing import Any, Final, Generic, TypeVar, Union, cast, get_args, get_origin, get_type_hints

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from msgspec import NODEFAULT, Struct, structs

ValueT = TypeVar("ValueT")
MessageT = TypeVar("MessageT", bound=Message)


@dataclass(frozen=True, slots=True)
class Converter:
    """Custom conversion functions, for a type whose message has other names or needs validation.

    Attributes:
        write: Returns a message, a scalar, or several messages for a repeated field.
        read: The inverse of `write`. Raises ValueError.
    """

    write: Callable[[Any], Any]
    read: Callable[[Any], Any]


Converters = Mapping[Any, "Converter | MessageMap[Any, Any]"]
"""Converters by type, or by field name for single fields."""
NO_CONVERTERS: Final[Converters] = types.MappingProxyType({})


class MessageMap(Generic[ValueT, MessageT]):
    """Converts between one value type and its protobuf message.

    Args:
        converters: Custom converters for nested types. Other nested values are mapped by name.
        exclude: Fields that only one side has, and that the caller handles. Those that
            the value requires become keyword arguments of `read`.

    Attributes:
        value_type: The type of the values.
        fill: Writes a value into an empty message.
        read: Builds a value from a message. Raises ValueError or KeyError.
    """

    def __init__(
        self,
        value_type: type[ValueT],
        message_type: type[MessageT],
        converters: Converters = NO_CONVERTERS,
        *,
        exclude: Iterable[str] = (),
    ) -> None:
        self.value_type: Final = value_type
        self._message_type: Final = message_type
        self._converters: Final = converters
        self._names: dict[str, Any] = {"Value": value_type}
        hints = get_type_hints(value_type)
        sent: dict[str, Any] = dict(message_type.DESCRIPTOR.fields_by_name.items())
        for name in exclude:
            sent.pop(name, None)
        statements = ["pass"]
        arguments = []
        parameters = ["message"]
        for field in _fields_of(value_type):
            if field.name in exclude:
                if field.default in (MISSING, NODEFAULT):
                    parameters.append(field.name)
                    arguments.append(f"{field.name}={field.name}")
                continue
            target = sent.pop(field.name, None)
            if target is None:
                raise TypeError(f"{message_type.__name__} lacks {value_type.__name__}.{field.name}")
            kind = field.name if field.name in converters else hints[field.name]
            statements.append(self._write_source(kind, f"value.{field.name}", target))
            arguments.append(f"{field.name}={self._read_source(kind, field, target)}")
        if sent:
            raise TypeError(f"{value_type.__name__} lacks {', '.join(sent)}")
        source = "def fill(message, value):\n" + indent("\n".join(statements), "    ") + "\n"
        source += f"def read({', '.join(parameters)}):\n"
        source += f"    return Value({', '.join(arguments)})\n"
        exec(source, self._names)
        self.fill: Final[Callable[[MessageT, ValueT], None]] = self._names["fill"]
        self.read: Final[Callable[..., ValueT]] = self._names["read"]

    def write(self, value: ValueT) -> MessageT:
        message = self._message_type()
        self.fill(message, value)
        return message

    def _named(self, what: Any) -> str:
        """Return a name by which the generated source can refer to a function or mapping."""
        name = f"_{len(self._names)}"
        self._names[name] = what
        return name

    def _write_source(self, kind: Any, value: str, target: FieldDescriptor) -> str:
        """Return statements that write the expression `value` to its field."""
        field = f"message.{target.name}"
        inner = _optional(kind)
        if inner is not None:
            body = indent(self._write_source(inner, value, target), "    ")
            return f"if {value} is not None:\n{body}"
        if target.is_repeated:
            # Protobuf creates an object for each repeated field that is touched.
            body = indent(self._write_repeated_source(kind, value, target), "    ")
            return f"if {value}:\n{body}"
        nested = self._nested(kind, target)
        if nested is not None:
            return f"part = {field}\npart.SetInParent()\n{self._named(nested.fill)}(part, {value})"
        if kind in self._converters:
            value = f"{self._named(self._converters[kind].write)}({value})"
        elif target.enum_type is not None:
            value = f"{self._named(_numbers(kind, target))}[{value}]"
        if target.message_type is not None:
            return f"{field}.CopyFrom({value})"
        if target.has_presence:
            return f"{field} = {value}"
        # An empty scalar is not sent, and the test is much cheaper than the assignment.
        return f"if scalar := {value}:\n    {field} = scalar"

    def _write_repeated_source(self, kind: Any, value: str, target: FieldDescriptor) -> str:
        field = f"message.{target.name}"
        if kind in self._converters:
            return f"{field}.extend({self._named(self._converters[kind].write)}({value}))"
        item_kind = get_args(kind)[0]
        nested = self._nested(item_kind, target)
        if nested is not None:
            return f"for item in {value}:\n    {self._named(nested.fill)}({field}.add(), item)"
        if item_kind in self._converters:
            return f"{field}.extend(map({self._named(self._converters[item_kind].write)}, {value}))"
        return f"{field}.extend({value})"

    def _read_source(self, kind: Any, value_field: Any, target: FieldDescriptor) -> str:
        """Return an expression that reads the value of a field."""
        field = f"message.{target.name}"
        is_set = f"message.HasField('{target.name}')" if target.has_presence else field
        inner = _optional(kind)
        if inner is not None:
            return f"{self._read_source(inner, value_field, target)} if {is_set} else None"
        if target.is_repeated:
            field += "[:]"  # Iterating over a list is much faster than over protobuf's container.
        if get_origin(kind) is tuple and kind not in self._converters:
            read_item = self._reader(get_args(kind)[0], target)
            if read_item is None:
                return f"tuple({field})"
            return f"tuple(map({read_item}, {field}))"
        read = self._reader(kind, target)
        value = field if read is None else f"{read}({field})"
        has_default = value_field.default not in (MISSING, NODEFAULT) and value_field.default
        if target.message_type is not None and has_default:
            return f"{value} if {is_set} else {self._named(value_field.default)}"
        return value

    def _reader(self, kind: Any, target: FieldDescriptor) -> str | None:
        """Return the name of the conversion function, or None if no conversion is needed."""
        converter = self._converters.get(kind) or self._nested(kind, target)
        if converter is not None:
            return self._named(converter.read)
        if target.enum_type is not None:
            numbers = _numbers(kind, target)
            return self._named({number: value for value, number in numbers.items()}.__getitem__)
        if isinstance(kind, type) and issubclass(kind, Enum):
            return self._named(cache(kind))  # Calling an enum is slow.
        return None

    def _nested(self, kind: Any, target: FieldDescriptor) -> "MessageMap[Any, Any] | None":
        known = self._converters.get(kind)
        if isinstance(known, MessageMap):
            return known
        if known is not None or not (is_dataclass(kind) or _is_struct(kind)):
            return None
        assert target.message_type is not None
        message_type = GetMessageClass(target.message_type)
        return MessageMap(cast("type[Any]", kind), message_type, self._converters)


def _is_struct(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, Struct)


def _fields_of(kind: Any) -> tuple[Any, ...]:
    if _is_struct(kind):
        return structs.fields(kind)
    return fields(kind)


def _optional(kind: Any) -> Any:
    """Return `X` for `X | None`, and otherwise None."""
    if get_origin(kind) not in {Union, types.UnionType}:
        return None
    [inner] = [argument for argument in get_args(kind) if argument is not type(None)]
    return inner


def _numbers(kind: Any, target: FieldDescriptor) -> dict[Any, int]:
    """Return the protobuf number of each member of an enum, matched by name."""
    assert target.enum_type is not None
    return {member: target.enum_type.values_by_name[member.name].number for member in kind}
