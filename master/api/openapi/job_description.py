"""The JSON schema of the body of `POST /v1/jobs`, derived from `JobSpec`."""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from trimast.model.jobs.spec import JobSpec
from trimast.model.specs import Spec, fields_of

_NULL: Final = {"type": "null"}
_ANNOTATIONS: Final = ("description", "default", "examples")


def build_job_schemas() -> Mapping[str, dict[str, Any]]:
    """Return the schemas of `JobSpec` and of the types in it, by name."""
    _, schemas = msgspec.json.schema_components(
        [JobSpec], ref_template="#/components/schemas/{name}"
    )
    for spec in Spec.__subclasses__():
        if spec.__name__ in schemas:
            _add_details(spec, schemas[spec.__name__]["properties"])
    # Clients choose the name, so that a repeated request does not create a second job.
    schemas["JobSpec"]["required"].append("name")
    schemas["JobSpec"]["properties"]["name"] |= {
        "description": fields_of(JobSpec)["name"].description,
        **schemas["JobSpec"]["properties"]["name"].pop("anyOf")[0],
    }
    schemas["JobSpec"]["properties"]["name"].pop("default", None)
    return schemas


def _add_details(spec: type[Spec], properties: Mapping[str, dict[str, Any]]) -> None:
    for name, field in fields_of(spec).items():
        schema = properties[name]
        if field.doc.unit:
            schema["description"] += f" Unit: {field.doc.unit}."
        if field.default is not msgspec.NODEFAULT and _NULL not in schema.get("anyOf", ()):
            _allow_null(schema)
        # A generated client would send this default even where a different one applies.
        if field.doc.default_with or field.doc.unset:
            del schema["default"]
            schema["description"] += f" Default: {field.describe_default()}."


def _allow_null(schema: dict[str, Any]) -> None:
    """Describe that `load_spec` takes null for an absent field."""
    rules = {key: schema.pop(key) for key in list(schema) if key not in _ANNOTATIONS}
    if rules.keys() == {"anyOf"}:
        schema["anyOf"] = [*rules["anyOf"], _NULL]
    else:
        schema["anyOf"] = [rules, _NULL]
