"""Uploads the files, the project and the environment of a job, and adds them to its fields.

Every submission passes through here, so slow modules are imported only for jobs that need them.
"""

import os
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from trimast.jobs.description import BadDescription, as_list
from trimast.jobs.environment import (
    brings_files,
    escape_placeholders,
    inherits_environment,
    is_long_lived,
    resolve_client_fields,
    stays_in_sandbox,
)
from trimast.jobs.environments.launchers import (
    find_foreign_python,
    list_launcher_warnings,
    plan_shims,
    put_shims_on_path,
)
from trimast.jobs.environments.layout import (
    find_extracted_uris,
    find_start_directory,
    find_task_path,
    pack_scaffold,
    translate_paths,
)
from trimast.jobs.environments.programs import find_python_script
from trimast.jobs.environments.sources import Sources
from trimast.jobs.environments.summary import Summary, summarize
from trimast.jobs.selection import Selection
from trimast.model.jobs.choices import ENVIRONMENT_ARCHIVE
from trimast.net.client.api_client import ApiClient
from trimast.net.client.uploads import ContentChanged

if TYPE_CHECKING:
    from trimast.jobs.environments.archives import Archive


def attach_sources(
    api: ApiClient, fields: Mapping[str, Any], sources: Sources, *, is_local: bool
) -> tuple[dict[str, Any], Summary]:
    """Upload what a job with a command needs. Return it as the masters take it, and its summary.

    Raises:
        BadDescription, ClusterError
    """
    if fields.get("exclude") and not fields.get("files") and sources.project is None:
        raise BadDescription(
            "exclude: applies to uploaded directories, so it needs --file or --project (`files` or"
            " `project` in Python); to avoid agents, use --constraint ATTRIBUTE!=VALUE"
        )
    archive = None
    if sources.requirements is not None:  # This comes first, so that a conflict costs no upload.
        from trimast.jobs.environments.archives import obtain_archive
        from trimast.jobs.environments.inputs import Request

        request = Request.from_fields(fields, sources.requirements, sources.project)
        archive = obtain_archive(request._replace(keeps_versions=is_long_lived(fields)))
    job = _add_script(fields, sources, is_local=is_local)
    shims = {}
    if archive is not None and not inherits_environment(fields, is_local=is_local):
        _warn_about_foreign_python(job["command"])
        if sources.project is not None:
            _warn_about_launchers(fields["command"], sources.project)
            shims = plan_shims(job["command"], sources.project)
            job["command"] = put_shims_on_path(job["command"], shims)
    job, selection = attach_files(
        api, job, sources.project, archive, is_local=is_local, is_engine=False, shims=shims
    )
    if archive is not None:
        job = attach_environment(api, job, archive)
    summary = summarize(sources, selection, archive)
    if sources.project is not None and not fields.get("image"):
        from trimast.jobs.environments.own_environment import list_environments

        summary = summary.compared_with(list_environments(sources.project))
        if archive is None and not (fields.get("requirements") or fields.get("environment")):
            has_python_code = any(file.name.endswith(".py") for file in summary.files)
            summary = summary._replace(lacks_declaration=has_python_code)
    return dict(resolve_client_fields(job, is_local=is_local)), summary


def attach_files(
    api: ApiClient,
    fields: Mapping[str, Any],
    project: Path | None,
    archive: "Archive | None",
    *,
    is_local: bool,
    is_engine: bool,
    shims: Mapping[str, str] | None = None,
) -> tuple[dict[str, Any], Selection]:
    """Upload the project and the `files` of a job. Return it with their `uris`, and the files."""
    job = dict(fields)
    files = as_list(fields.get("files"))
    if project is None and not files:
        return job, Selection()
    from trimast.jobs.bundle import upload_files

    request = {name: value for name, value in fields.items() if name != "project"}
    if project is not None:
        request["project"] = str(project)
    is_implicit = project is not None and not fields.get("project")
    declarations = set() if archive is None else archive.list_declarations()
    uris, selection = upload_files(
        api, request, is_implicit=is_implicit, is_engine=is_engine, declarations=declarations
    )
    if not inherits_environment(fields, is_local=is_local):
        job |= translate_paths(fields, project)
        _warn_about_archives(fields, project)
        if scaffold := pack_scaffold(fields, project, shims or {}):
            uri = {"value": api.upload(scaffold), "output_file": ".trimast-cwd.tar", "cache": True}
            uris = [uri, *uris]
    job["uris"] = [*(fields.get("uris") or ()), *uris]
    if volumes := fields.get("volumes"):
        job["volumes"] = [_mark_if_sent(volume, files) for volume in volumes]
    return job, selection


def attach_environment(
    api: ApiClient, fields: Mapping[str, Any], archive: "Archive"
) -> dict[str, Any]:
    """Upload an archive, and return the job with its `environment`."""
    from trimast.jobs.environments.archives import discard_archive

    try:
        api.upload_all([archive.tar])
    except ContentChanged:
        discard_archive(archive)
        raise BadDescription(
            "requirements: their copy in this machine's cache was damaged, and has been discarded;"
            " submit the job again"
        ) from None
    uri = {
        "value": archive.tar.uri,
        "output_file": ENVIRONMENT_ARCHIVE,
        "extract": False,
        "cache": True,
    }
    environment = {
        "digest": archive.digest,
        "python": archive.python,
        "import_paths": archive.import_paths,
    }
    uris = list(fields.get("uris") or ())
    if archive.generated_files:  # They follow the project, and so replace those of an older build.
        generated = api.upload(archive.generated_files)
        uris.append({"value": generated, "output_file": ".trimast-generated.tar", "cache": True})
    return {**fields, "uris": [*uris, uri], "environment": environment}


def _add_script(fields: Mapping[str, Any], sources: Sources, *, is_local: bool) -> dict[str, Any]:
    """Return a job that finds its Python script, and runs it with the `python3` on its PATH."""
    job = dict(fields)
    if sources.command is not None:
        job["command"] = sources.command
    inherits = inherits_environment(fields, is_local=is_local)
    position = sources.script_position
    if position is None and inherits and stays_in_sandbox(fields) and not brings_files(fields):
        # Without an environment, a script that is itself the program keeps its interpreter.
        position = find_python_script(as_list(job.get("command"))) or None
    if position is None:
        return job
    command = job["command"]
    script = command[position]
    if not inherits:
        job["files"] = [*as_list(fields.get("files")), script]  # .gitignore may name it.
        script = find_task_path(fields, script, sources.project)
    elif stays_in_sandbox(fields):
        script = escape_placeholders(fields, os.path.abspath(script))
    interpreter = command[:position] or ["python3"]
    job["command"] = [*interpreter, script, *command[position + 1 :]]
    return job


def _warn_about_foreign_python(command: str | Sequence[str]) -> None:
    from trimast.jobs.project_files import warn_once

    if words := find_foreign_python(command):
        warn_once(
            f"`{words}` may select a Python of the agent, which lacks the job's packages; run plain"
            " `python3` to get them, or pass --requirements none"
        )


def _warn_about_launchers(command: str | Sequence[str], project: Path) -> None:
    from trimast.jobs.project_files import warn_once

    for warning in list_launcher_warnings(command, project):
        warn_once(warning)


def _warn_about_archives(fields: Mapping[str, Any], project: Path | None) -> None:
    from trimast.jobs.project_files import warn_once

    start = find_start_directory(fields, project)
    if start == ".":
        return
    for name in find_extracted_uris(fields):
        warn_once(f"{name} is extracted in $MESOS_SANDBOX, but the task starts below, in {start}")


def _mark_if_sent(volume: str, files: Iterable[str]) -> str:
    """Prefix a volume with ./ if it names a file that is sent, and so cannot be a named volume."""
    source = volume.partition(":")[0]
    for file in files:
        path = os.path.normpath(file)
        if source == os.path.basename(path) and os.path.isfile(path):
            return f"./{volume}"
    return volume
