"""Generates the CLI's options, the SDK's keyword types and docs/reference/jobs.md from `JobSpec`.

Run `python -m trimast.cli.job.option_generator` after changing a field. The options are generated,
and not derived at run time, because importing msgspec would slow `trimast submit` down by a sixth.
"""

import json
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterable, Iterator
from enum import Enum
from pathlib import Path
from types import NoneType, UnionType
from typing import Annotated, Any, Final, Literal, Union, get_args, get_origin

import msgspec

from trimast.cli.job import option_table
from trimast.cli.job.options import JobOption
from trimast.jobs.description import RESERVED_BY_DASK, RESERVED_BY_MAP
from trimast.model.jobs.provenance import ProvenanceSpec
from trimast.model.jobs.spec import ClientJobSpec
from trimast.model.jobs.spec_parts import (
    CronSpec,
    EnvironmentSpec,
    HealthSpec,
    ScaleSpec,
    SecretSpec,
    UpdateSpec,
    UriSpec,
)
from trimast.model.specs import Field, Spec, fields_of

PAGE: Final = Path(__file__).parents[3] / "docs" / "reference" / "jobs.md"
KEYWORD_TYPES: Final = Path(__file__).parents[2] / "jobs" / "fields.py"
_FIELD_LIST: Final = re.compile(r"(<!-- generated: (\w+) -->\n).*?(<!-- end -->)", re.DOTALL)
_SPECS: Final[dict[str, type[Spec]]] = {
    "job": ClientJobSpec,
    "health": HealthSpec,
    "cron": CronSpec,
    "update": UpdateSpec,
    "scale": ScaleSpec,
    "uris": UriSpec,
    "secrets": SecretSpec,
    "environment": EnvironmentSpec,
    "provenance": ProvenanceSpec,
}
_HEADER: Final = '''"""The options of `trimast submit` and `trimast run`.

Generated from `JobSpec` by `python -m trimast.cli.job.option_generator`. Do not edit.
"""

from typing import Final

from trimast.cli.job.options import JobOption

JOB_OPTIONS: Final = (
'''
_TYPES_HEADER: Final = '''"""The fields of a job as keyword arguments. None selects the default.

Generated from `JobSpec` by `python -m trimast.cli.job.option_generator`. Do not edit.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import Literal, Required, SupportsFloat, TypedDict
'''
_OMITTED_FIELDS: Final = {
    ("JobFields", "submit"): {"command", "name"},
    ("MapFields", "map"): {"name", "items", "cpus", "retries", *RESERVED_BY_MAP},
    ("DaskFields", "TrimastCluster"): {"command", "name", "cpus", "memory", *RESERVED_BY_DASK},
}
"""For each type and its function, the fields that the function declares itself or refuses."""
_CONVERTED_TYPES: Final = {
    "items": "Iterable[str | SupportsFloat | Mapping[str, object]]",
    "grid": "Mapping[str, Iterable[str | SupportsFloat] | SupportsFloat]",
    "begin": "str | datetime",
    "files": "str | Sequence[str]",
    "exclude": "str | Sequence[str]",
    "requirements": "str | Sequence[str]",
    "extras": "str | Sequence[str]",
    "groups": "str | Sequence[str]",
}
"""The types of the fields whose values the SDK converts."""


def derive_options(spec: type[Spec] = ClientJobSpec, parent: str = "") -> Iterator[JobOption]:
    """Yield an option for each field that has one, including the fields of nested mappings."""
    for name, field in fields_of(spec).items():
        if field.nested is not None:
            yield from derive_options(field.nested, name)
        elif field.doc.option is not None:
            derived = f"{parent}_{name}" if parent else name
            flag = "--" + (field.doc.option or derived).replace("_", "-")
            yield JobOption(flag, name, _describe_option(field), parent, **_derive_type(field))


def _derive_type(field: Field) -> dict[str, Any]:
    """Return the arguments of `JobOption` that describe the type of a field."""
    kind, meta = field.alternatives[0]
    metavar = field.doc.metavar
    if kind is bool:
        return {"kind": "flag"}
    if get_origin(kind) is list:
        return {"kind": "list", "metavar": metavar}
    if get_origin(kind) is dict:
        return {"kind": "mapping", "metavar": metavar}
    if issubclass(kind, Enum):
        return {"kind": "choice", "choices": tuple(choice.value for choice in kind)}
    if kind is str:
        if meta.extra and not metavar:
            metavar = "DURATION"
        return {"kind": "string", "metavar": metavar}
    if len(field.alternatives) > 1:
        return {"kind": "integer or string", "metavar": metavar}
    bounds = (meta.ge, meta.le)
    if kind is int:
        return {"kind": "integer", "bounds": bounds}
    return {"kind": "number", "bounds": bounds}


def _describe_option(field: Field) -> str:
    text = field.description
    if field.doc.unit:
        text = f"{text.removesuffix('.')}, in {field.doc.unit}."
    if field.examples and isinstance(field.examples[0], str):
        text += f" Example: '{field.examples[0]}'."
    kind = field.alternatives[0].type
    if get_origin(kind) in (list, dict):
        text += " Can be repeated."
    elif kind is not bool and field.describe_default() not in ("none", "required"):
        text += f"  [default: {field.describe_default()}]"
    return text.replace("`", "")


def render_page() -> str:
    """Return docs/reference/jobs.md with current field lists."""
    page, count = _FIELD_LIST.subn(
        lambda found: found[1] + _render_fields(found[2]) + found[3],
        PAGE.read_text(encoding="utf-8"),
    )
    assert count == len(_SPECS), f"{PAGE} must have a field list for each of {', '.join(_SPECS)}"
    return page


def _render_fields(name: str) -> str:
    parent = "" if name == "job" else name
    flags = {
        option.field: f"`{option.flag}`" for option in derive_options() if option.parent == parent
    }
    lines = []
    for field in fields_of(_SPECS[name]).values():
        text = _describe_field(field, has_section=not parent and field.name in _SPECS)
        title = f"**`{field.name}`**"
        if field.name in flags:
            title += f" ({flags[field.name]})"
        lines.append(_wrap_item(f"{title}: {text}"))
    return "\n".join(lines) + "\n"


def _describe_field(field: Field, *, has_section: bool = False) -> str:
    text = field.description
    if field.doc.unit:
        text = f"{text.removesuffix('.')}, in {field.doc.unit}."
    kind, meta = field.alternatives[0]
    if kind is int:
        text += f" Range: {meta.ge} to {meta.le}."
    if field.examples:
        text += f" Example: `{json.dumps(field.examples[0])}`."
    if has_section:
        text += f" See [`{field.name}`](#{field.name})."
    default = field.describe_default()
    if default.startswith("required"):
        text += f" R{default[1:]}."
    elif default not in ("none", "see below"):
        text += f" Default: {default}."
    return text


def _wrap_item(text: str) -> str:
    """Return a list item. No line begins with a number, which Markdown could take for a list."""
    # NUL stands in for the spaces at which `textwrap` must not break a line.
    glued = re.sub(r" (?=\d)", "\0", text)
    item = textwrap.fill(f"- {glued}", 120, subsequent_indent="  ", break_on_hyphens=False)
    return item.replace("\0", " ")


def _render_options() -> str:
    lines = []
    for option in derive_options():
        parts = textwrap.wrap(option.help, 86, drop_whitespace=False, break_on_hyphens=False)
        arguments = [repr(option.flag), repr(option.field), "\n".join(map(repr, parts))]
        for name, default in JobOption._field_defaults.items():
            if getattr(option, name) != default:
                arguments.append(f"{name}={getattr(option, name)!r}")
        lines.append(f"JobOption({', '.join(arguments)}),\n")
    return f"{_HEADER}{''.join(lines)})\n"


def render_keyword_types() -> str:
    """Return the source of trimast/jobs/fields.py, before formatting."""
    classes = []
    for spec in _SPECS.values():
        if spec is not ClientJobSpec:
            nested = fields_of(spec).values()
            classes.append(
                _render_class(_render_type(spec), "TypedDict", str(spec.__doc__), nested)
            )
    fields = fields_of(ClientJobSpec).values()
    special = set[str]().union(*_OMITTED_FIELDS.values())
    common = [field for field in fields if field.name not in special]
    summary = "The fields that apply to every kind of job."
    classes.append(_render_class("_CommonFields", "TypedDict", summary, common))
    for (name, function), omitted in _OMITTED_FIELDS.items():
        added = [field for field in fields if field.name in special - omitted]
        summary = f"The fields that `{function}` accepts besides its named parameters."
        classes.append(_render_class(name, "_CommonFields", summary, added))
    return "\n\n".join([_TYPES_HEADER, *classes])


def _render_class(name: str, base: str, summary: str, fields: Iterable[Field]) -> str:
    lines = [f'"""{summary}"""', ""]
    for field in fields:
        annotation = _CONVERTED_TYPES.get(field.name) or _render_type(field.annotation)
        if field.default is msgspec.NODEFAULT:
            lines.append(f"{field.name}: Required[{annotation}]")
        else:
            lines.append(f"{field.name}: {annotation} | None")
        lines += textwrap.wrap(f'"""{_describe_field(field)}"""', 96, break_on_hyphens=False)
    body = textwrap.indent("\n".join(lines), "    ")
    return f"class {name}({base}, total=False):\n{body}\n"


def _render_type(kind: Any) -> str:
    """Return the annotation of the plain values, other than None, that load as this type."""
    origin = get_origin(kind)
    arguments = get_args(kind)
    if origin is Annotated:
        return _render_type(arguments[0])
    if origin in (Union, UnionType):
        return " | ".join(_render_type(member) for member in arguments if member is not NoneType)
    if origin is Literal:
        return f"Literal{list(arguments)}"
    if origin is dict:
        return f"Mapping[str, {_render_type(arguments[1])}]"
    if origin is list:
        item = _render_type(arguments[0])
        if item == "str":
            return "list[str] | tuple[str, ...]"  # `Sequence[str]` would allow a single string.
        return f"Sequence[{item}]"
    if issubclass(kind, Enum):
        return f"Literal{[choice.value for choice in kind]}"
    return str(kind.__name__).replace("Spec", "Fields")


def main() -> None:
    PAGE.write_text(render_page(), encoding="utf-8")
    Path(option_table.__file__).write_text(_render_options(), encoding="utf-8")
    KEYWORD_TYPES.write_text(render_keyword_types(), encoding="utf-8")
    modules = [option_table.__file__, str(KEYWORD_TYPES)]
    subprocess.run([sys.executable, "-m", "ruff", "format", *modules], check=True)


if __name__ == "__main__":
    main()
