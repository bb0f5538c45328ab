"""Prints TypeScript declarations of what masters send to the web UI.

The source is that of the OpenAPI document: the classes that the routes return. The document itself
lacks the records of `/watch`.
"""

import json
import sys
from typing import Any, Final, get_args, get_origin

from msgspec import inspect

from trimast.master.api.openapi.client_types import find_route_owners
from trimast.master.api.pages import Listing
from trimast.master.api.router import routes_of
from trimast.master.registry.cluster.failovers import RecordFailover
from trimast.master.views.cluster.counts import ClusterCounts

WATCH_RECORDS: Final = (ClusterCounts, RecordFailover)
SIMPLE_TYPES: Final[dict[type, str]] = {
    inspect.AnyType: "any",
    inspect.BoolType: "boolean",
    inspect.FloatType: "number",
    inspect.IntType: "number",
    inspect.NoneType: "null",
    inspect.StrType: "string",
}

Interfaces = dict[str, dict[str, str]]
"""The type of each field, by the names of the interface and the field."""


def render_namespace() -> str:
    """Return the namespace `Api`, with an interface for each class, and `Get` for the routes."""
    interfaces: Interfaces = {"Get": {}}
    for owner in find_route_owners():
        for route in routes_of(owner):
            if route.method == "GET" and not route.content_type:
                interfaces["Get"][route.path] = render_response(route.types["return"], interfaces)
    for record in WATCH_RECORDS:
        render_response(record, interfaces)
    lines = ["declare namespace Api {"]
    for name, fields in sorted(interfaces.items()):
        lines.append(f"  interface {name} {{")
        lines.extend(f'    "{field}": {kind};' for field, kind in fields.items())
        lines.append("  }")
    return "\n".join([*lines, "}", ""])


def render_response(kind: Any, interfaces: Interfaces) -> str:
    if get_origin(kind) is Listing:
        return f"Listing<{render_response(get_args(kind)[0], interfaces)}>"
    return render_type(inspect.type_info(kind), interfaces)


def render_type(kind: inspect.Type, interfaces: Interfaces) -> str:
    """Return the type of a JSON form, and add the classes in it to `interfaces`."""
    match kind:
        case inspect.DataclassType() | inspect.StructType():
            interfaces[kind.cls.__name__] = {
                field.encode_name: render_type(field.type, interfaces) for field in kind.fields
            }
            return kind.cls.__name__
        case inspect.UnionType():
            return " | ".join(render_type(variant, interfaces) for variant in kind.types)
        case inspect.CollectionType():
            return f"Array<{render_type(kind.item_type, interfaces)}>"
        case inspect.DictType():
            return f"Record<string, {render_type(kind.value_type, interfaces)}>"
        case inspect.EnumType():
            return " | ".join(json.dumps(member.value) for member in kind.cls)
        case inspect.LiteralType():
            return " | ".join(json.dumps(value) for value in kind.values)
        case _:
            return SIMPLE_TYPES[type(kind)]


if __name__ == "__main__":
    sys.stdout.write(render_namespace())
