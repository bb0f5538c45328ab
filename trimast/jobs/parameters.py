"""Refuses parameters and items that would not reach the program of a job.

Such a job would run the same command several times, and label the results as if they differed.
"""

import os
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

from trimast.jobs.description import BadDescription, as_list
from trimast.jobs.request import JobRequest
from trimast.jobs.script_files import BATCH_SUFFIXES, SHELLS, read_script

ITEM_VARIABLE: Final = "TRIMAST_ITEM"
_NUMBER_VARIABLES: Final = (ITEM_VARIABLE, "TRIMAST_TASK_NUMBER", "SLURM_ARRAY_TASK_ID")
_SHELL_SUFFIXES: Final = (".sh", ".bash", ".zsh", *BATCH_SUFFIXES)
_NO_DESTINATIONS: Final = ("items", "grid", "name", "provenance", "inherited_env")


def list_placeholders(fields: Mapping[str, Any]) -> set[str]:
    """Return the words that a job has in braces."""
    return set(re.findall(r"(?<![${])\{(\w{1,64})\}", _join_fields(fields)))


def list_used_names(fields: Mapping[str, Any]) -> set[str]:
    """Return the placeholders of a job, and the variables in its command and its shell scripts."""
    text = _join_fields(fields)
    quoted = re.findall(r"""(?:environ|getenv|ENV)\W{1,8}(\w+)""", text)
    variables = re.findall(r"\$\{?[#!]?(\w+)", text + read_shell_scripts(_list_paths(fields)))
    return list_placeholders(fields).union(quoted, variables)


def read_shell_scripts(paths: Iterable[str]) -> str:
    """Return the code of the shell scripts among some paths, without the lines of comments."""
    scripts = []
    for path in paths:
        text = read_script(path)
        programs = map(os.path.basename, text.partition("\n")[0].split())
        has_shell = text.startswith("#!") and not SHELLS.isdisjoint(programs)
        if has_shell or path.endswith(_SHELL_SUFFIXES):
            scripts.append(re.sub(r"(?m)^\s*#.*", "", text))
    return "\n".join(scripts)


def check_destinations(job: JobRequest) -> None:
    """Raise BadDescription for an unused parameter, and for items of which nothing is used."""
    if not (job.parameters or job.verbatim.get("items")):
        return
    fields = job.to_fields()
    if not job.parameters:
        _check_items(fields)
        return
    used = list_used_names(fields)
    grid = fields.get("grid")
    axes = list(grid) if isinstance(grid, dict) else []
    for name in axes:
        if name not in used:
            raise BadDescription(f"grid: nothing uses the parameter {name}; {_advise(name)}")
    columns = [name for name in job.parameters if name not in axes]
    if columns and used.isdisjoint(columns):
        raise BadDescription(
            f"items: nothing uses the columns {', '.join(map(str, columns))}; {_advise(columns[0])}"
        )


def _check_items(fields: Mapping[str, Any]) -> None:
    text = _join_fields(fields)
    if "{}" in text:
        return
    text += "".join(map(read_script, _list_paths(fields)))
    if not any(name in text for name in _NUMBER_VARIABLES):
        raise BadDescription(
            "items: nothing uses the items; put {} into the command, or if the program reads"
            f" ${ITEM_VARIABLE}, say so with --env {ITEM_VARIABLE}"
            f" (env={{'{ITEM_VARIABLE}': '{{}}'}} in Python)"
        )


def _advise(name: str) -> str:
    return (
        f"put {{{name}}} into the command, or if the program reads ${name} or only the number of"
        f" runs matters, say so with --env {name} (env={{'{name}': '{{{name}}}'}} in Python)"
    )


def _join_fields(fields: Mapping[str, Any]) -> str:
    used = [value for name, value in fields.items() if value and name not in _NO_DESTINATIONS]
    return repr(used)


def _list_paths(fields: Mapping[str, Any]) -> list[str]:
    """Return the words of a command that may be the paths of its scripts."""
    command = as_list(fields.get("command"))
    words = {*map(str, command), *re.findall(r"[\w./-]+", " ".join(map(str, command)))}
    cwd = str(fields.get("cwd") or "")
    return sorted(words.union(os.path.join(cwd, word) for word in words))
