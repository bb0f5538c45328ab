"""Prints the position of each field: `PYTHONPATH=SOURCE python -P tests/upgrade/layouts.py`.

Its output for a release belongs in `recorded/layouts-VERSION`. It has a line for each class that
msgspec encodes as an array, and for each of Trimast's own protobuf messages.
"""

import importlib
import pkgutil
import sys
from collections.abc import Iterator

from google.protobuf.descriptor import Descriptor
from msgspec import Struct

import trimast

PACKAGES = ("agent", "auth", "master", "model", "protos.trimast", "replication")


def list_layouts() -> dict[str, dict[int, str]]:
    """Return the name of the field at each position, by the full name of its class or message."""
    layouts = {}
    for module in _import_modules():
        for kind in vars(module).values():
            is_defined_here = isinstance(kind, type) and kind.__module__ == module.__name__
            if is_defined_here and (fields := _list_array_fields(kind)):
                layouts[f"{kind.__module__}.{kind.__name__}"] = dict(enumerate(fields))
        if module.__name__.endswith("_pb2"):
            for message in module.DESCRIPTOR.message_types_by_name.values():
                layouts.update(_list_messages(message))
    return layouts


def parse_layouts(text: str) -> dict[str, dict[int, str]]:
    layouts = {}
    for name, *fields in map(str.split, text.splitlines()):
        pairs = (field.split("=") for field in fields)
        layouts[name] = {int(position): field for position, field in pairs}
    return layouts


def _import_modules():
    for package in PACKAGES:
        root = importlib.import_module(f"{trimast.__name__}.{package}")
        for module in pkgutil.walk_packages(root.__path__, f"{root.__name__}."):
            if not module.name.endswith("__main__"):
                yield importlib.import_module(module.name)


def _list_array_fields(kind: type) -> tuple[str, ...]:
    if issubclass(kind, Struct) and kind.__struct_config__.array_like:
        return kind.__struct_fields__
    return getattr(kind, "_fields", ())


def _list_messages(message: Descriptor) -> Iterator[tuple[str, dict[int, str]]]:
    yield message.full_name, {field.number: field.name for field in message.fields}
    for nested in message.nested_types:
        yield from _list_messages(nested)


if __name__ == "__main__":
    for name, layout in sorted(list_layouts().items()):
        fields = (f"{position}={field}" for position, field in layout.items())
        sys.stdout.write(" ".join([name, *fields]) + "\n")
