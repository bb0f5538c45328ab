"""Generates the options of `trimast submit` and the field lists of docs/jobs.md from `JobSpec`.

Run `python -m trimast.cli.job.option_generator` after changing a field. The options are generated,
and not derived at run time, because importing msgspec would slow `trimast submit` down by a sixth.
"""

import json
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from enum import Enum
from pathlib import Path
from typing import Any, Final, get_origin

from trimast.cli.job import option_table
from trimast.cli.job.options import JobOption
from trimast.model.jobs.spec import (
    ClientJobSpec,
    CronSpec,
    EnvironmentSpec,
    HealthSpec,
    ScaleSpec,
    SecretSpec,
    UpdateSpec,
    UriSpec,
)
from trimast.model.specs import Field, Spec, fields_of

PAGE: Final = Path(__file__).parents[3] / "docs" / "jobs.md"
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
}
_HEADER: Final = '''"""The options of `trimast submit` and `trimast run`.

Generated from `JobSpec` by `python -m trimast.cli.job.option_generator`. Do not edit.
"""

from typing import Final

from trimast.cli.job.options import JobOption

JOB_OPTIONS: Final = (
'''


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
    """Return docs/jobs.md with current field lists."""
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
        text = field.description
        if field.doc.unit:
            text = f"{text.removesuffix('.')}, in {field.doc.unit}."
        kind, meta = field.alternatives[0]
        if kind is int:
            text += f" Range: {meta.ge} to {meta.le}."
        if field.examples:
            text += f" Example: `{json.dumps(field.examples[0])}`."
        if not parent and field.name in _SPECS:
            text += f" See [`{field.name}`](#{field.name})."
        default = field.describe_default()
        if default.startswith("required"):
            text += f" R{default[1:]}."
        elif default not in ("none", "see below"):
            text += f" Default: {default}."
        title = f"**`{field.name}`**"
        if field.name in flags:
            title += f" ({flags[field.name]})"
        lines.append(_wrap_item(f"{title}: {text}"))
    return "\n".join(lines) + "\n"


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


def main() -> None:
    PAGE.write_text(render_page(), encoding="utf-8")
    Path(option_table.__file__).write_text(_render_options(), encoding="utf-8")
    subprocess.run([sys.executable, "-m", "ruff", "format", option_table.__file__], check=True)


if __name__ == "__main__":
    main()
