"""Derives the OpenAPI document from the declarations of routes, and serves it."""

import re
from collections.abc import Iterable
from functools import cached_property
from inspect import cleandoc
from typing import Annotated, Any, Final, get_args, get_origin

import msgspec
from msgspec.structs import fields

from trimast.master.api.openapi.job_description import build_job_schemas
from trimast.master.api.pages import Listing
from trimast.master.api.router import Call, ReadOptions, Route, route, routes_of
from trimast.model.version import VERSION
from trimast.net.errors import ADDRESSEE_HEADER, INDEX_HEADER, ErrorCode

Schema = dict[str, Any]

_ABOUT: Final = (
    "The HTTP API of a master. docs/reference/http-api.md describes its conventions, and the "
    "paths that are not part of it: the Mesos API, probes, metrics and the event stream."
)
_REFERENCE: Final = "#/components/schemas/{name}"
_PLACEHOLDER: Final = re.compile(r"\{(\w+)(?::[^}]*)?\}")
_ERROR: Final = {
    "type": "object",
    "required": ["error", "code"],
    "properties": {
        "error": {"type": "string", "description": "The problem and its remedy, for people."},
        "code": {"enum": list(ErrorCode), "description": "The kind of error, for programs."},
        "reason": {"type": "string", "description": "A more specific cause, for programs."},
    },
}
_REDIRECT: Final = {
    "description": "With `Trimast-Forward: no`, a follower names the leader in `Location`.",
    "headers": {"Location": {"schema": {"type": "string"}}},
}
_ADDRESSEE: Final[Schema] = {
    "name": ADDRESSEE_HEADER,
    "in": "header",
    "required": False,
    "schema": {"type": "string"},
}
_INDEX: Final = {"description": "For blocking queries: see `index`.", "schema": {"type": "integer"}}


class OpenApiRoutes:
    """Describes the routes of these classes, and its own."""

    def __init__(self, owners: Iterable[type]) -> None:
        self._routes = [
            declared for owner in (*owners, type(self)) for declared in routes_of(owner)
        ]

    @route("GET", "/openapi.json", None, is_local=True)
    async def get_openapi(self, _call: Call) -> dict[str, Any]:
        """Return this OpenAPI document."""
        return self.document

    @cached_property
    def document(self) -> Schema:
        derived = ApiDescription(self._routes)
        return {
            "openapi": "3.1.0",
            "info": {"title": "Trimast", "version": VERSION, "description": _ABOUT},
            "paths": derived.paths,
            "components": {"schemas": {**derived.schemas, **build_job_schemas()}},
        }


class ApiDescription:
    """The `paths` and the component `schemas` of an OpenAPI document."""

    def __init__(self, routes: Iterable[Route]) -> None:
        self.schemas: dict[str, Schema] = {"Error": _ERROR}
        self.paths: dict[str, dict[str, Schema]] = {}
        for declared in routes:
            path = _PLACEHOLDER.sub(r"{\1}", declared.path)
            self.paths.setdefault(path, {})[declared.method.lower()] = self._operation(declared)

    def _operation(self, declared: Route) -> Schema:
        docstring = cleandoc(declared.handler.__doc__ or "")
        summary, _, details = docstring.partition("\nArgs:")[0].partition("\n\n")
        texts = parse_section(docstring, "Args")
        defaults = {name: parameter.default for name, parameter in declared.query.items()}
        for group in declared.options:
            texts |= parse_section(group.__doc__ or "", "Attributes")
            defaults |= {option.name: option.default for option in fields(group)}
        parameters = [
            {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
            for name in _PLACEHOLDER.findall(declared.path)
        ]
        for name, kind in declared.query_types.items():
            is_required = name in declared.query and defaults[name] is declared.query[name].empty
            schema = _without_null(self._schema(kind))
            if not is_required and defaults[name] is not None:
                schema["default"] = msgspec.to_builtins(defaults[name])
            parameters.append(
                {"name": name, "in": "query", "required": is_required, "schema": schema}
            )
        if declared.has_addressee:
            parameters.append(_ADDRESSEE)
            texts[ADDRESSEE_HEADER] = "The id of the master that must respond."
        permission = ""
        if declared.permission:
            permission = f"It needs the permission `{declared.permission}`."
        operation: Schema = {
            "operationId": declared.handler.__name__,
            "summary": " ".join(summary.split()),
            "description": " ".join(f"{details} {permission}".split()),
            "x-permission": declared.permission,
            "parameters": [
                parameter | {"description": texts.get(str(parameter["name"]), "")}
                for parameter in parameters
            ],
            "responses": self._responses(declared),
        }
        if "body" in declared.types:
            kind = declared.types["body"]
            if get_origin(kind) is Annotated:
                kind = get_args(kind)[1]
            operation["requestBody"] = {"required": True, "content": _json(self._schema(kind))}
        if declared.body_type:
            operation["requestBody"] = {"required": True, "content": {declared.body_type: {}}}
        return operation

    def _responses(self, declared: Route) -> Schema:
        kind = declared.types["return"]
        if declared.content_type:
            content: Schema = {declared.content_type: {}}
        elif get_origin(kind) is Listing:
            content = _json(_page_of(self._schema(get_args(kind)[0])))
        elif kind is type(None):
            content = _json({"type": "object"})
        else:
            content = _json(self._schema(kind))
        success: Schema = {"description": "Success.", "content": content}
        if ReadOptions in declared.options:
            success["headers"] = {INDEX_HEADER: _INDEX}
        responses: Schema = {"200": success}
        if not declared.is_local:
            responses["307"] = _REDIRECT
        error = _json({"$ref": _REFERENCE.format(name="Error")})
        responses["4XX"] = {"description": "The request is refused.", "content": error}
        responses["5XX"] = {"description": "The request cannot be served now.", "content": error}
        return responses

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
    others = [variant for variant in schema.get("anyOf", ()) if variant != {"type": "null"}]
    if len(others) == 1:
        return dict(others[0])
    return schema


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
