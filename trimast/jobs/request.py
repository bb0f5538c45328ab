"""Parses the fields of a job into the value with which the client plans its submission.

A submission takes five steps: `parse_job`, `make_plan`, `add_variables`, `upload_plan` and
`JobApi.submit`. Only the first one reads the mapping that the user has written.
"""

import os
from collections.abc import Mapping, Sequence
from datetime import date, datetime
from pathlib import Path
from typing import Any, Final, NamedTuple

from trimast.jobs.description import (
    NONE,
    BadDescription,
    as_list,
    check_client_fields,
    validate_utf8,
)
from trimast.model.jobs.choices import ENVIRONMENT_ARCHIVE
from trimast.model.jobs.sandbox_paths import PLACEHOLDER_LIST, STDIN_FILE
from trimast.model.jobs.threads import OPENMP_LIMIT, THREAD_VARIABLES
from trimast.model.strings import validate_argument
lazy from trimast.jobs.project import find_project_root
lazy from trimast.model.command import Uri
lazy from trimast.model.jobs.braces import escape
lazy from trimast.model.times import resolve_begin

_TERMINAL_VARIABLES: Final = frozenset(
    ("_", "COLUMNS", "DISPLAY", "LINES", "OLDPWD", "PWD", "SHLVL", "TERM", "WINDOWID")
)
"""Variables that differ between terminals, and would make a resubmitted job look changed."""
_EXCLUDED_PREFIXES: Final = ("TRIMAST_", "MESOS_", "SSH_", "XDG_SESSION_")
CLIENT_FIELDS: Final = (
    *("project", "files", "exclude", "requirements", "extras", "groups", "python_version"),
    "clean",
)
"""The fields that the masters never see."""
_REWRITTEN_FIELDS: Final = ("command", "cwd", "env", "uris", "volumes", "outputs", "checkpoint")


class JobRequest(NamedTuple):
    """A job that has yet to be submitted. Attributes without a description are fields of the job.

    Attributes:
        is_local: Whether it may use the files of this machine in place, as on a local cluster.
        verbatim: The fields as the user has given them, for the masters. Those that are attributes
            here take precedence if they are set.
        is_array: Whether the masters will substitute an item for `{}`.
        is_long_lived: Whether submitting it again with any difference would update it.
        has_inputs: Whether it has `input_from`.
        has_environment: Whether its Python environment is uploaded already.
        parameters: The names of its parameters.
        secret_names: The names of its secrets, and of their variables.
        sends_stdin: Whether the file on the stdin of this process is its input.
    """

    is_local: bool
    verbatim: Mapping[str, Any]
    command: str | Sequence[str] | None
    cwd: str
    env: Mapping[str, str]
    uris: Sequence[str | Mapping[str, Any]]
    volumes: Sequence[str]
    outputs: Sequence[str]
    checkpoint: str
    project: str
    files: Sequence[str]
    exclude: Sequence[str]
    requirements: Sequence[str]
    extras: Sequence[str]
    groups: Sequence[str]
    python_version: str
    clean: bool
    is_array: bool
    is_gang: bool
    is_map: bool
    is_long_lived: bool
    has_image: bool
    has_user: bool
    has_inputs: bool
    has_environment: bool
    parameters: Sequence[str]
    secret_names: frozenset[str]
    sends_stdin: bool = False

    @property
    def words(self) -> list[str]:
        """The command as a list. A command line for a shell is one word."""
        return as_list(self.command)

    @property
    def has_project(self) -> bool:
        """Whether it names a directory as its `project`."""
        return self.project not in ("", NONE)

    @property
    def has_selection(self) -> bool:
        return bool(self.extras or self.groups)

    @property
    def asks_for_environment(self) -> bool:
        """Whether the user has asked for an environment, so that the job must not lack it."""
        names_packages = list(self.requirements) not in ([], [NONE])
        return names_packages or bool(self.python_version) or self.has_selection

    @property
    def inherits_environment(self) -> bool:
        """Whether it uses the submitter's files and variables in place."""
        is_separate = self.has_project or self.clean or self.files
        return self.is_local and not (is_separate or self.has_image or self.has_user)

    @property
    def can_inherit(self) -> bool:
        """Whether it may have `inherited_env`. Other jobs get only the variables that they name."""
        return not (self.is_long_lived or self.has_image or self.verbatim.get("shared"))

    @property
    def stays_in_sandbox(self) -> bool:
        """Whether the job runs in its sandbox even on a local cluster."""
        return not self.cwd and bool(self.outputs or self.has_inputs or self.checkpoint)

    @property
    def runs_here(self) -> bool:
        """Whether it runs in a directory of this machine."""
        return self.inherits_environment and not self.stays_in_sandbox

    @property
    def brings_files(self) -> bool:
        """Whether it has files of its own, so that a relative `cwd` is in its sandbox."""
        return bool(self.files or self.has_image or self.has_project or self.list_uris())

    @property
    def exclusions(self) -> tuple[str, ...]:
        """The patterns of `exclude`, as they are matched against paths in the sandbox."""
        return tuple(os.path.normpath(pattern).strip("/") for pattern in self.exclude)

    def list_uris(self) -> list[Uri]:
        """Return its `uris` as far as they decide the names in its sandbox."""
        uris = []
        for entry in self.uris:
            given: Mapping[str, Any] = {"value": entry} if isinstance(entry, str) else entry
            name = str(given.get("output_file") or "")
            extract = bool(given.get("extract", True))
            if name not in (ENVIRONMENT_ARCHIVE, PLACEHOLDER_LIST, STDIN_FILE):
                uris.append(Uri(str(given.get("value", "")), output_file=name, extract=extract))
        return uris

    def escape(self, text: str) -> str:
        """Protect braces that the user has not written from being taken for a placeholder."""
        if self.is_array:
            return escape(text, {"", *self.parameters})
        return text

    def resolve_cwd(self) -> str:
        """Return its `cwd` as an absolute path, starting at the current directory."""
        if os.path.isabs(self.cwd):
            return self.cwd
        here = self.escape(os.getcwd())
        if self.cwd in {"", "."}:
            return here
        return os.path.join(here, self.cwd)

    def inherit_variables(self) -> dict[str, str]:
        """Return its `env` together with the variables of this process.

        Services and cron jobs get only PATH, since a change to any other would restart them.
        """
        variables: Mapping[str, str]
        if self.is_long_lived:
            variables = {"PATH": os.environ.get("PATH", os.defpath)}
        else:
            variables = list_exported_variables()
        # A variable from which a secret was set would store its value in the job.
        hidden = self.secret_names.union(self.parameters)
        inherited = {
            name: self.escape(value) for name, value in variables.items() if name not in hidden
        }
        return {**inherited, **self.env}

    def with_fields(self, **fields: object) -> JobRequest:
        """Return the job with further fields on which no attribute depends."""
        return self._replace(verbatim={**self.verbatim, **fields})

    def to_fields(self) -> dict[str, Any]:
        """Return the fields from which `parse_job` makes this request again."""
        names = (*_REWRITTEN_FIELDS, *CLIENT_FIELDS)
        values = {name: getattr(self, name) for name in names}
        return {**self.verbatim, **{name: value for name, value in values.items() if value}}

    def to_body(self) -> dict[str, Any]:
        """Return the job as the masters take it, once its files are uploaded.

        A relative `cwd` starts at the current directory, unless the job brings its own files.
        """
        body = {
            name: value for name, value in self.to_fields().items() if name not in CLIENT_FIELDS
        }
        if self.inherits_environment:
            body["env"] = self.inherit_variables()
        if self.runs_here or (self.cwd and not self.brings_files):
            body["cwd"] = self.resolve_cwd()
        return body


def parse_job(fields: Mapping[str, Any], *, is_local: bool = False) -> JobRequest:
    """Return the request for a job, which needs no command yet.

    The masters validate the fields that the client only reads, so an invalid one counts as unset.

    Raises:
        BadDescription: A field that the client rewrites or removes has the wrong type.
    """
    check_client_fields(fields)
    if isinstance(fields.get("begin"), str | date):
        fields = {**fields, "begin": _resolve_begin(fields["begin"])}
    checkpoint = fields.get("checkpoint")
    has_items = any(map(fields.get, ("items", "array", "grid")))
    job = JobRequest(
        is_local=is_local,
        verbatim={name: value for name, value in fields.items() if name not in CLIENT_FIELDS},
        command=fields.get("command"),
        cwd=fields.get("cwd") or "",
        env=fields.get("env") or {},
        uris=fields.get("uris") or (),
        volumes=_read_strings(fields.get("volumes")),
        outputs=_read_strings(fields.get("outputs")),
        checkpoint=checkpoint if isinstance(checkpoint, str) else "",
        project=fields.get("project") or "",
        files=as_list(fields.get("files")),
        exclude=as_list(fields.get("exclude")),
        requirements=as_list(fields.get("requirements")),
        extras=as_list(fields.get("extras")),
        groups=as_list(fields.get("groups")),
        python_version=fields.get("python_version") or "",
        clean=bool(fields.get("clean")),
        is_array=has_items or fields.get("count") not in (None, 1),
        is_gang=bool(fields.get("gang")),
        is_map=bool(fields.get("calls")),
        is_long_lived=bool(fields.get("service") or fields.get("cron")),
        has_image=bool(fields.get("image")),
        has_user=bool(fields.get("user")),
        has_inputs=bool(fields.get("input_from")),
        has_environment=bool(fields.get("environment")),
        parameters=_list_parameters(fields.get("items"), fields.get("grid")),
        secret_names=frozenset(_names_in_secrets(fields.get("secrets"))),
    )
    if job.parameters and job.runs_here and not (job.cwd or job.project) and _is_in_project():
        # The instances of a sweep would overwrite each other's results.
        return job._replace(is_local=False)
    return job


def _resolve_begin(given: str | date) -> str:
    """Return a `begin` with a zone, because only this machine knows the zone of the user."""
    try:
        return resolve_begin(given, datetime.now())  # noqa: DTZ005 - It adds the zone.
    except ValueError as error:
        raise BadDescription(f"begin: {error}") from None


def _is_in_project() -> bool:
    return find_project_root(Path.cwd()) is not None


def _read_strings(value: object) -> list[str]:
    if isinstance(value, list | tuple) and all(text and isinstance(text, str) for text in value):
        return list(value)
    return []


def _list_parameters(items: object, grid: object) -> list[str]:
    first = items[0] if items and isinstance(items, list) else None
    return [name for part in (first, grid) if isinstance(part, dict) for name in part]


def _names_in_secrets(given: object) -> set[str]:
    """Return the names of the job's secrets and of their variables. Masters validate the field."""
    if not isinstance(given, list | tuple):
        return set()
    names: set[str] = set()
    for secret in given:
        if isinstance(secret, Mapping):
            names.update(str(secret.get(key)) for key in ("name", "env"))
        else:
            names.update(str(secret).partition(":file=")[0].split(":env="))
    return names


def _describes_slurm_job(name: str) -> bool:
    """Return whether a variable would make libraries take the task for a part of a Slurm job."""
    return name.startswith(("SLURM_", "SLURMD_")) and not name.startswith("SLURM_CONF")


def list_exported_variables() -> dict[str, str]:
    """Return the variables for a task on a machine like this one, with PATH and credentials."""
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
