"""The description as a whole is valid."""

import json
from collections.abc import Iterator
from typing import Any

from jsonschema import Draft202012Validator  # type: ignore[import-untyped]

from master.api.job_routes import JobRoutes
from master.api.openapi.operations import description
from master.api.openapi.responses import SCHEMAS
from master.api.router import routes_of
from master.auth.permissions import MASTER_ROUTES


def values_of(word: str, within: Any) -> Iterator[Any]:
    if isinstance(within, dict):
        yield from (value for name, value in within.items() if name == word)
        within = list(within.values())
    if isinstance(within, list):
        for each in within:
            yield from values_of(word, each)


def test_every_schema_is_valid_and_every_reference_leads_to_one() -> None:
    document = json.loads(json.dumps(description(routes_of(JobRoutes))))
    schemas = document["components"]["schemas"]
    for schema in [*schemas.values(), *values_of("schema", document["paths"])]:
        Draft202012Validator.check_schema(schema)
    used = {reference.rpartition("/")[2] for reference in values_of("$ref", document)}
    assert used == set(schemas)


def test_operations_have_names_of_their_own() -> None:
    names = list(values_of("operationId", description()["paths"]))
    assert len(set(names)) == len(names)


def test_every_path_has_a_permission() -> None:
    for path, operations in description()["paths"].items():
        for method in operations:
            MASTER_ROUTES.verb(method.upper(), path)


def test_every_field_of_an_answer_is_explained() -> None:
    for schema in SCHEMAS.values():
        for name, field in schema.get("properties", {}).items():
            assert field.get("description") != "", name
