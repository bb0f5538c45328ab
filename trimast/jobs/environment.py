"""Lets the tasks of a job inherit the submitter's working directory and environment.

This applies to local clusters, whose agents see the same files as the user.
"""

import os
from collections.abc import Mapping
from shlex import quote
from typing import Any, Final

from trimast.jobs.description import validate_utf8
from trimast.model.strings import validate_argument

_TERMINAL_VARIABLES: Final = frozenset(
    ("_", "COLUMNS", "DISPLAY", "LINES", "OLDPWD", "PWD", "SHLVL", "TERM", "WINDOWID")
)
"""Variables that differ between terminals, and would make a resubmitted job look changed."""
_EXCLUDED_PREFIXES: Final = ("TRIMAST_", "MESOS_", "SSH_", "XDG_SESSION_")


def resolve_client_fields(fields: Mapping[str, Any], *, is_local: bool) -> Mapping[str, Any]:
    """Return the job without its client-side fields.

    Args:
        is_local: the cluster is local, so `inherit_environment` may apply.
    """
    rest = {name: value for name, value in fields.items() if name not in {"files", "clean"}}
    is_isolated = any(fields.get(name) for name in ("clean", "files", "image", "user"))
    return inherit_environment(rest) if is_local and not is_isolated else rest


def inherit_environment(fields: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a job that runs in the current directory, with the current environment.

    Services and cron jobs get only PATH, since a change to any other variable would restart them.
    """
    directory, command = os.getcwd(), fields["command"]
    if isinstance(command, str):
        command = f"cd {quote(directory)} || exit\n{command}"
    else:
        command = ["env", "-C", directory, *command]
    is_long_lived = fields.get("service") or fields.get("cron")
    variables = {"PATH": os.environ.get("PATH", os.defpath)} if is_long_lived else _environment()
    return {**fields, "command": command, "env": {**variables, **(fields.get("env") or {})}}


def _environment() -> dict[str, str]:
    return {
        name: value
        for name, value in os.environ.items()
        if name not in _TERMINAL_VARIABLES
        and not name.startswith(_EXCLUDED_PREFIXES)
        and not validate_utf8(name + value)
        and not validate_argument(f"{name}={value}")
    }
