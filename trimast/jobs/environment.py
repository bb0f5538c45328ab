"""Lets the tasks of a job inherit the submitter's working directory and environment.

This applies to local clusters, whose agents see the same files as the user.
"""

import os
from collections.abc import Mapping
from typing import Any, Final

from trimast.jobs.description import NONE, validate_utf8
from trimast.model.jobs.braces import escape
from trimast.model.jobs.choices import ENVIRONMENT_ARCHIVE
from trimast.model.jobs.threads import OPENMP_LIMIT, THREAD_VARIABLES
from trimast.model.strings import validate_argument

_TERMINAL_VARIABLES: Final = frozenset(
    ("_", "COLUMNS", "DISPLAY", "LINES", "OLDPWD", "PWD", "SHLVL", "TERM", "WINDOWID")
)
"""Variables that differ between terminals, and would make a resubmitted job look changed."""
_SANDBOX_FIELDS: Final = ("outputs", "input_from", "checkpoint")
_EXCLUDED_PREFIXES: Final = ("TRIMAST_", "MESOS_", "SSH_", "XDG_SESSION_")


def resolve_client_fields(fields: Mapping[str, Any], *, is_local: bool) -> Mapping[str, Any]:
    """Return the job without its client-side fields.

    A relative `cwd` starts at the current directory, unless the job brings its own files.

    Args:
        is_local: The cluster is local, so `inherit_environment` may apply.
    """
    client_fields = {"files", "exclude", "project", "clean"}
    client_fields |= {"requirements", "extras", "groups", "python_version"}
    rest = {name: value for name, value in fields.items() if name not in client_fields}
    if inherits_environment(fields, is_local=is_local):
        return inherit_environment(rest)
    if fields.get("cwd") and not brings_files(fields):
        rest["cwd"] = resolve_cwd(fields)
    return rest


def inherits_environment(fields: Mapping[str, Any], *, is_local: bool) -> bool:
    """Return whether the job runs in the submitter's directory and environment."""
    if not is_local or has_project(fields):
        return False
    return not any(fields.get(name) for name in ("clean", "files", "image", "user"))


def has_project(fields: Mapping[str, Any]) -> bool:
    """Return whether the job names a directory as its `project`."""
    return fields.get("project") not in (None, "", NONE)


def brings_files(fields: Mapping[str, Any]) -> bool:
    """Return whether the job has files of its own, so that a relative `cwd` is in its sandbox."""
    if fields.get("files") or fields.get("image"):
        return True
    return has_project(fields) or bool(list_task_uris(fields))


def list_task_uris(fields: Mapping[str, Any]) -> list[Any]:
    """Return the `uris` of a job, except the archive of its Python environment."""
    return [
        uri
        for uri in fields.get("uris") or ()
        if isinstance(uri, str) or uri.get("output_file") != ENVIRONMENT_ARCHIVE
    ]


def inherit_environment(fields: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a job that runs in the current directory, with the current environment.

    Services and cron jobs get only PATH, since a change to any other variable would restart them.
    A job that names files in its sandbox runs there.
    """
    variables: Mapping[str, str]
    if is_long_lived(fields):
        variables = {"PATH": os.environ.get("PATH", os.defpath)}
    else:
        variables = _environment()
    # A variable from which a secret was set would store its value in the job.
    hidden = _names_in_secrets(fields)
    hidden.update(list_parameters(fields))
    inherited = {
        name: escape_placeholders(fields, value)
        for name, value in variables.items()
        if name not in hidden
    }
    job = {**fields, "env": {**inherited, **(fields.get("env") or {})}}
    if stays_in_sandbox(fields):
        return job
    return {**job, "cwd": resolve_cwd(fields)}


def is_long_lived(fields: Mapping[str, Any]) -> bool:
    """Return whether submitting the job again with any difference would update it."""
    return bool(fields.get("service") or fields.get("cron"))


def stays_in_sandbox(fields: Mapping[str, Any]) -> bool:
    """Return whether the job runs in its sandbox even if it inherits the environment."""
    return not fields.get("cwd") and any(fields.get(name) for name in _SANDBOX_FIELDS)


def _names_in_secrets(fields: Mapping[str, Any]) -> set[str]:
    """Return the names of the job's secrets and of their variables. Masters validate the field."""
    given = fields.get("secrets")
    if not isinstance(given, list | tuple):
        return set()
    names: set[str] = set()
    for secret in given:
        if isinstance(secret, Mapping):
            names.update(str(secret.get(key)) for key in ("name", "env"))
        else:
            names.update(str(secret).partition(":file=")[0].split(":env="))
    return names


def resolve_cwd(fields: Mapping[str, Any]) -> str:
    """Return the job's `cwd` as an absolute path, starting at the current directory."""
    given: str = fields.get("cwd") or ""
    if os.path.isabs(given):
        return given
    here = escape_placeholders(fields, os.getcwd())
    if given in {"", "."}:
        return here
    return os.path.join(here, given)


def is_job_array(fields: Mapping[str, Any]) -> bool:
    """Return whether the masters will substitute an item for `{}` in this job."""
    return any(map(fields.get, ("items", "array", "grid"))) or fields.get("count") not in (None, 1)


def list_parameters(fields: Mapping[str, Any]) -> list[str]:
    """Return the names of a job's parameters. Masters validate the fields."""
    items = fields.get("items")
    first = items[0] if items and isinstance(items, list) else None
    return [name for part in (first, fields.get("grid")) if isinstance(part, dict) for name in part]


def escape_placeholders(fields: Mapping[str, Any], text: str) -> str:
    """Protect braces that the user has not written from being taken for a placeholder."""
    if is_job_array(fields):
        return escape(text, {"", *list_parameters(fields)})
    return text


def _describes_slurm_job(name: str) -> bool:
    """Return whether a variable would make libraries take the task for a part of a Slurm job."""
    return name.startswith(("SLURM_", "SLURMD_")) and not name.startswith("SLURM_CONF")


def _environment() -> dict[str, str]:
    return {
        name: value
        for name, value in os.environ.items()
        if name not in _TERMINAL_VARIABLES
        and name not in THREAD_VARIABLES  # They describe this shell, not the size of the job.
        and name != OPENMP_LIMIT
        and not name.startswith(_EXCLUDED_PREFIXES)
        and not _describes_slurm_job(name)
        and not validate_utf8(name + value)
        and not validate_argument(f"{name}={value}")
    }
