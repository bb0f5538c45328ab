"""Derives OpenAPI operations and schemas from the declarations of routes."""

import re
from collections.abc import Iterable
from dataclasses import fields
from inspect import cleandoc
from typing import Annotated, Any, Final, get_args, get_origin

import msgspec

from master.api.pages import Listing
from master.api.router import ReadOptions, Route
from trimast.net.errors import INDEX_HEADER, ErrorCode

Schema = dict[str, Any]

_REFERENCE: Final = "#/components/schemas/{name}"
_PLACEHOLDER: Final = re.compile(r"\{(\w+)(?::[^}]*)?\}")
_ERROR: Final = {
    "type": "object",
    "required": ["error", "code"],
    "properties": {
        "error": {"type": "string", "description": "The problem and its remedy, for people."},
        "code": {"enum": list(ErrorCode), "description": "The kind of error, for programs."},
    },
}
_REDIRECT: Final = {
    "description": "This master is not the leader. `Location` has the same path on the leader.",
    "headers": {"Location": {"schema": {"type": "string"}}},
}
_INDEX: Final = {"description": "For blocking queries: see `index`.", "schema": {"type": "integer"}}


class ApiDescription:
    """The `paths` and the component `schemas` of an OpenAPI document."""

    def __init__(self, routes: Iterable[Route]) -> None:
        self.schemas: dict[str, Schema] = {"Error": _ERROR}
        self.paths: dict[str, dict[str, Schema]] = {}
        for each in routes:
            path = _PLACEHOLDER.sub(r"{\1}", each.path)
            self.paths.setdefault(path, {})[each.method.lower()] = self._operation(each)

    def _operation(self, route: Route) -> Schema:
        docstring = cleandoc(route.handler.__doc__ or "")
        summary, _, details = docstring.partition("\nArgs:")[0].partition("\n\n")
        texts = parse_section(docstring, "Args")
        defaults = {name: each.default for name, each in route.query.items()}
        for group in route.options:
            texts |= parse_section(group.__doc__ or "", "Attributes")
            defaults |= {each.name: each.default for each in fields(group)}
        parameters = [
            {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
            for name in _PLACEHOLDER.findall(route.path)
        ]
        for name, kind in route.query_types.items():
            is_required = name in route.query and defaults[name] is route.query[name].empty
            schema = _without_null(self._schema(kind))
            if not is_required and defaults[name] is not None:
                schema["default"] = msgspec.to_builtins(defaults[name])
            parameters.append(
                {"name": name, "in": "query", "required": is_required, "schema": schema}
            )
        permission = f"It needs the permission `{route.permission}`." if route.permission else ""
        operation: Schema = {
            "operationId": route.handler.__name__,
            "summary": " ".join(summary.split()),
            "description": " ".join(f"{details} {permission}".split()),
            "x-permission": route.permission,
            "parameters": [
                each | {"description": texts.get(str(each["name"]), "")} for each in parameters
            ],
            "responses": self._responses(route),
        }
        if "body" in route.types:
            kind = route.types["body"]
            kind = get_args(kind)[1] if get_origin(kind) is Annotated else kind
            operation["requestBody"] = {"required": True, "content": _json(self._schema(kind))}
        return operation

    def _responses(self, route: Route) -> Schema:
        kind = route.types["return"]
        if route.content_type:
            content: Schema = {route.content_type: {}}
        elif get_origin(kind) is Listing:
            content = _json(_page_of(self._schema(get_args(kind)[0])))
        else:
            content = _json({"type": "object"} if kind is type(None) else self._schema(kind))
        headers = {"headers": {INDEX_HEADER: _INDEX}} if ReadOptions in route.options else {}
        error = _json({"$ref": _REFERENCE.format(name="Error")})
        return {
            "200": {"description": "Success.", "content": content, **headers},
            **({} if route.is_local else {"307": _REDIRECT}),
            "4XX": {"description": "The request is refused.", "content": error},
            "5XX": {"description": "The request cannot be served now.", "content": error},
        }

    def _schema(self, kind: Any) -> Schema:
        """Return the schema of a type, and add the classes in it to `schemas`."""
        (schema,), components = msgspec.json.schema_components([kind], ref_template=_REFERENCE)
        for name, component in components.items():
            docstring = component.get("description", "")
            for attribute, text in parse_section(docstring, "Attributes").items():
                component["properties"].get(attribute, {}).setdefault("description", text)
            if "description" in component:
                component["description"] = cleandoc(docstring).partition("\n\nAttributes:")[0]
            known = self.schemas.setdefault(name, component)
            assert known == component, f"two classes of the API are called {name}"
        return dict(schema)


def parse_section(docstring: str, title: str) -> dict[str, str]:
    """Return the description of each name in a section of a docstring, such as `Args`."""
    section = cleandoc(docstring).partition(f"{title}:\n")[2].partition("\n\n")[0]
    found = re.findall(r"^ {4}([\w, ]+): (.*(?:\n {8}.*)*)", section, re.MULTILINE)
    return {name: " ".join(text.split()) for names, text in found for name in names.split(", ")}


def _without_null(schema: Schema) -> Schema:
    """Return the schema of an optional query parameter, which is omitted instead of being null."""
    others = [each for each in schema.get("anyOf", ()) if each != {"type": "null"}]
    return dict(others[0]) if len(others) == 1 else schema


def _page_of(item: Schema) -> Schema:
    following = "Pass this as `after` to get the next page. It is null on the last page."
    return {
        "type": "object",
        "required": ["items", "next"],
        "properties": {
            "items": {"type": "array", "items": item},
            "next": {"type": ["string", "null"], "description": following},
        },
    }


def _json(schema: Schema) -> Schema:
    return {"application/json": {"schema": schema}}
