"""Builders of JSON schemas, with one function for each type of value."""

from collections.abc import Collection, Mapping
from dataclasses import fields, is_dataclass
from types import NoneType, UnionType
from typing import Any, Final, get_args, get_origin, get_type_hints

Schema = Mapping[str, Any]

_SCALAR_TYPES: Final = {bool: "boolean", int: "integer", str: "string"}


def string(description: str, **keywords: Any) -> Schema:
    """Return the schema of a string.

    Args:
        keywords: Other JSON Schema keywords, such as `default` and `maxLength`.
    """
    return {"type": "string", "description": description, **keywords}


def string_array(description: str, **keywords: Any) -> Schema:
    return {"type": "array", "items": {"type": "string"}, "description": description, **keywords}


def boolean(description: str, **keywords: Any) -> Schema:
    return {"type": "boolean", "description": description, **keywords}


def integer(description: str, low: int, high: int | None = None, **keywords: Any) -> Schema:
    bounds = {"minimum": low} if high is None else {"minimum": low, "maximum": high}
    return {"type": "integer", "description": description, **bounds, **keywords}


def choice(description: str, names: Collection[str], **keywords: Any) -> Schema:
    return {"type": "string", "description": description, "enum": list(names), **keywords}


def string_map(description: str) -> Schema:
    return {
        "type": "object",
        "description": description,
        "additionalProperties": {"type": "string"},
        "default": {},
    }


def either(description: str, *schemas: Schema, **keywords: Any) -> Schema:
    return {"description": description, "anyOf": list(schemas), **keywords}


def closed_object(
    properties: Mapping[str, Schema], *required: str, description: str = ""
) -> Schema:
    """Return the schema of an object with these properties and no others."""
    return {
        "type": "object",
        **({"description": description} if description else {}),
        "properties": properties,
        "required": list(required),
        "additionalProperties": False,
    }


def response_object(**properties: Schema) -> Schema:
    """Return the schema of an object that has all these properties. Later versions may add more."""
    return {"type": "object", "properties": properties, "required": list(properties)}


def row(kind: type, descriptions: Mapping[str, str]) -> Schema:
    """Return the schema of a dataclass that is sent as JSON.

    Args:
        descriptions: The description of each field. A missing one fails a test, not the master.
    """
    hints = get_type_hints(kind)
    names = [field.name for field in fields(kind)]
    return response_object(
        **{n: {**_of_type(hints[n]), "description": descriptions.get(n, "")} for n in names}
    )


def reference(name: str) -> Schema:
    return {"$ref": f"#/components/schemas/{name}"}


def _of_type(kind: Any) -> Schema:
    kind = getattr(kind, "__supertype__", kind)  # Unwrap ids, which are a `NewType`.
    if is_dataclass(kind):
        assert isinstance(kind, type)
        return reference(kind.__name__)
    if get_origin(kind) is UnionType:
        return {"anyOf": [_of_type(each) for each in get_args(kind)]}
    if get_origin(kind) in (list, tuple):
        return {"type": "array", "items": _of_type(get_args(kind)[0])}
    return {"type": "null" if kind is NoneType else _SCALAR_TYPES[kind]}
