"""Converts values to JSON and back, by their types.

An object holds only the fields that differ from their defaults. So a field that is added later,
with a default, does not make earlier data unreadable.
"""

import dataclasses
import json
import types
from collections.abc import Callable, Iterable
from enum import Enum
from functools import cache
from typing import Any, Final, Union, get_args, get_origin, get_type_hints

Reader = Callable[[Any], Any]


_SCALARS: Final = frozenset({str, int, float, bool, type(None)})


def to_plain(value: Any) -> Any:
    if type(value) in _SCALARS:
        return value
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, frozenset):
        return sorted(map(to_plain, value))
    if isinstance(value, tuple):
        return [to_plain(item) for item in value]
    kind: Any = type(value)
    return {
        name: to_plain(item)
        for name, default in defaults_of(kind)
        if (item := getattr(value, name)) != default
    }


to_json: Final = json.JSONEncoder(
    separators=(",", ":"), check_circular=False, default=to_plain
).encode


@cache
def defaults_of(kind: Any) -> tuple[tuple[str, Any], ...]:
    if hasattr(kind, "__struct_fields__"):
        names, defaults = kind.__struct_fields__, kind.__struct_defaults__
        missing = (dataclasses.MISSING,) * (len(names) - len(defaults))
        return tuple(zip(names, missing + defaults, strict=True))
    return tuple((field.name, field.default) for field in dataclasses.fields(kind))


def from_plain(kind: Any, plain: Any) -> Any:
    """Raises ValueError, TypeError, KeyError if `plain` does not describe a value of type
    `kind`."""
    return reader_of(kind)(plain)


@cache
def reader_of(kind: Any) -> Reader:
    """A function that makes a value of type `kind` from JSON; the type is analysed only once."""
    origin, arguments = get_origin(kind), get_args(kind)
    if origin in {Union, types.UnionType}:
        [inner] = [argument for argument in arguments if argument is not type(None)]
        if inner in (str, int):
            return _scalar_reader(inner, type(None))
        read = reader_of(inner)
        return lambda plain: None if plain is None else read(plain)
    if origin is tuple:
        return _tuple_reader(arguments)
    if origin is frozenset:
        read = reader_of(arguments[0])
        return lambda plain: frozenset(map(read, plain))
    if origin is dict:
        return _dict_reader(arguments[1])
    if hasattr(kind, "__struct_fields__") or dataclasses.is_dataclass(kind):
        readers = {name: reader_of(hint) for name, hint in get_type_hints(kind).items()}
        return lambda plain: kind(**{name: readers[name](item) for name, item in plain.items()})
    if hasattr(kind, "__supertype__"):
        return reader_of(kind.__supertype__)
    if kind is bytes:
        return bytes.fromhex
    return kind if issubclass(kind, Enum) else _scalar_reader(kind)


def _dict_reader(kind: Any) -> Reader:
    """Keys are strings in JSON."""
    if kind is str:
        return lambda plain: _checked(plain, plain.values(), str)
    read = reader_of(kind)
    return lambda plain: {name: read(item) for name, item in plain.items()}


def _checked(plain: Any, items: Iterable[Any], kind: type) -> Any:
    """Returns `plain`. Much faster than a call for each item."""
    if not set(map(type, items)) <= {kind}:
        raise TypeError(f"expecting only {kind.__name__}, not {str(plain)[:200]}")
    return plain


def _tuple_reader(arguments: tuple[Any, ...]) -> Reader:
    if arguments in ((str, Ellipsis), (int, Ellipsis)):
        return lambda plain: tuple(_checked(plain, plain, arguments[0]))
    if len(arguments) == 2 and arguments[1] is Ellipsis:
        read = reader_of(arguments[0])
        return lambda plain: tuple(map(read, plain))
    readers = tuple(map(reader_of, arguments))
    return lambda plain: tuple(read(item) for read, item in zip(readers, plain, strict=True))


def _scalar_reader(kind: type, *others: type) -> Reader:
    accepted = (int, float) if kind is float else (kind, *others)

    def read(plain: Any) -> Any:
        if not isinstance(plain, accepted):
            raise TypeError(f"expecting {kind.__name__}, not {plain!r}")
        return plain

    return read
