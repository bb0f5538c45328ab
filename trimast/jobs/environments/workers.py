"""Gives the workers of an engine, such as `map` or Dask, the code and packages of their caller."""

import os
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from trimast.jobs.answers import BadAnswers, add_answered_files
from trimast.jobs.api import JobApi
from trimast.jobs.description import NONE, BadDescription
from trimast.jobs.environments.archives import Archive, obtain_archive
from trimast.jobs.environments.declarations import CURRENT, Unsatisfiable
from trimast.jobs.environments.inputs import OWN_PYTHON, Request
from trimast.jobs.environments.programs import MainProgram, find_main_program, is_installed
from trimast.jobs.environments.sources import choose_for_engine
from trimast.jobs.environments.summary_text import warn_about_differences
from trimast.jobs.plan import Plan
from trimast.jobs.project_files import warn_once
from trimast.jobs.provenance import collect_engine_provenance
from trimast.jobs.request import JobRequest, parse_job
from trimast.jobs.uploads import attach_environment, attach_files
from trimast.jobs.variables import add_variables
from trimast.net.errors import InvalidRequest

RETRY_AFTER_S: Final = 300.0
"""The time for which an optional environment is not tried again after a failure."""
_CHOOSE_PYTHON: Final = ("/bin/sh", "-c", 'exec "${TRIMAST_PYTHON:-$0}" "$@"')
"""Runs the interpreter that the agent has built, or else the one that follows."""
_failed_at_s: Final[dict[Request, float]] = {}


class WorkerSetup(NamedTuple):
    """The parts of a worker's job.

    Attributes:
        python: The words with which a command starts Python.
        fields: The fields of the caller, with nothing left to upload or resolve.
        import_paths: The directories with the caller's modules, relative to the sandbox.
        project: The directory of this machine that was uploaded, or "".
    """

    python: list[str]
    fields: dict[str, Any]
    import_paths: tuple[str, ...]
    project: str


def prepare_workers(
    cluster: JobApi,
    fields: Mapping[str, Any],
    *,
    python: str | None,
    needs: Sequence[str],
    sends_project: bool = True,
    has_prologue: bool = False,
) -> WorkerSetup:
    """Upload the caller's project and environment.

    Masters soon delete uploads that no job uses, so call this before each group of submissions.
    That is cheap while nothing has changed.

    Args:
        fields: The job, which needs no command yet. Unknown keys are passed through.
        python: An interpreter that the agents have, or None to provide one.
        needs: The distributions that workers import. The first must have a module of its name.
        sends_project: False if workers get the user's code in another way, unless `project` is set.
        has_prologue: Shell commands of the user, such as `module load`, run before the worker.

    Raises:
        BadDescription, ClusterError
    """
    if fields.get("shared"):
        raise BadDescription(
            "shared: this program unpickles what its workers return, so the members of the role"
            " could run code in it; omit the field"
        )
    job = parse_job(fields, is_local=cluster.is_local)
    if job.python_version not in ("", OWN_PYTHON):
        raise BadDescription(
            f"python_version: workers need the Python of this program, {OWN_PYTHON}, to load its"
            " functions; omit the field, or run this program with the other version"
        )
    is_optional = not job.asks_for_environment
    if has_prologue and is_optional and not job.has_project:
        # Agents would test the interpreter without the prologue, and take it for unusable.
        python = python or sys.executable
    main = find_main_program()
    sources = choose_for_engine(job, main, has_python=bool(python), sends_project=sends_project)
    archive = None
    if sources.requirements is not None:
        request = Request.from_job(job, sources.requirements, sources.project)
        request = request._replace(python=OWN_PYTHON, needs=tuple(needs), is_optional=is_optional)
        archive = _obtain_optional(request) if is_optional else obtain_archive(request)

    try:
        planned = job if sources.project is None else add_answered_files(job, sources.project)
        plan = Plan(planned, sources, archive, is_engine=True).with_files()
        plan = attach_files(cluster.api, plan)
    except BadAnswers:
        raise
    except (BadDescription, InvalidRequest) as error:
        if sources.project is None or job.has_project:
            raise
        # If the error is in `files`, this raises it again.
        setup = prepare_workers(cluster, fields, python=python, needs=needs, sends_project=False)
        warn_once(f"the agents must share {sources.project}, which cannot be sent; {error}")
        return setup
    plan = add_variables(plan)
    summary = plan.summarize()
    if archive is not None and is_optional and sources.requirements != (CURRENT,):
        summary = summary.compared_with([Path(sys.prefix)])
    warn_about_differences(summary)
    import_paths = _list_import_paths(sources.project, main, archive)
    job = plan.job
    if archive is not None:
        archive = archive._replace(import_paths=list(import_paths))
        # An interpreter of the system has the same path on all machines, but other packages.
        may_be_shared = sys.prefix != sys.base_prefix or sources.requirements == (CURRENT,)
        if is_optional and may_be_shared:
            job = _attach_optional(cluster, job, archive, module=needs[0].replace("-", "_"))
        else:
            job = attach_environment(cluster.api, job, archive)

    command = [python or sys.executable]
    # The fields that imply a sandbox on a local cluster are removed, so `clean` must say it.
    is_clean = job.clean or (job.is_local and not job.inherits_environment)
    worker = job._replace(files=(), exclude=(), extras=(), groups=(), python_version="")
    uploaded = worker._replace(project=NONE, requirements=[NONE], clean=is_clean).to_fields()
    if uploaded.get("provenance") is None:
        shares_interpreter = command == [sys.executable] and not job.has_image
        uploaded["provenance"] = collect_engine_provenance(
            summary, shares_interpreter=shares_interpreter
        )
    if job.has_environment:
        command = [*_CHOOSE_PYTHON, *command]
    return WorkerSetup(command, uploaded, import_paths, str(sources.project or ""))


def _attach_optional(
    cluster: JobApi, job: JobRequest, archive: Archive, *, module: str
) -> JobRequest:
    """Add an environment that is built only where this interpreter cannot import `module`."""
    try:
        return attach_environment(
            cluster.api, job, archive, shared_python=sys.executable, shared_module=module
        )
    except InvalidRequest as error:
        warn_once(f"the agents must have {sys.executable}; {error}")
        return job


def _obtain_optional(request: Request) -> Archive | None:
    """Return the requested archive, or else that of the installed packages, or else None.

    The caller is running, and agents may share its interpreter, so a failure is only a warning.
    """
    is_last_resort = request.requirements == (CURRENT,)
    failed_at_s = _failed_at_s.get(request)
    if failed_at_s is None or time.monotonic() - failed_at_s > RETRY_AFTER_S:
        try:
            return obtain_archive(request)
        except Unsatisfiable:
            raise
        except BadDescription as error:
            _failed_at_s[request] = time.monotonic()
            if is_last_resort:
                warn_once(f"the agents must have {sys.executable}; {error}")
            else:
                warn_once(f"workers get the packages of {sys.executable}; {error}")
    if is_last_resort:
        return None
    return _obtain_optional(request._replace(requirements=(CURRENT,)))


def _list_import_paths(
    project: Path | None, main: MainProgram | None, archive: Archive | None
) -> tuple[str, ...]:
    """Return the directories of the project from which the caller imports, in its order."""
    if project is None:
        return ()
    directories = [Path(os.path.realpath(entry)) for entry in sys.path]
    if archive is not None:
        directories += [project / path for path in archive.import_paths]
    if main is not None:
        directories.append(main.directory)
    paths = [
        str(directory.relative_to(project))
        for directory in directories
        if directory.is_relative_to(project) and directory.exists() and not is_installed(directory)
    ]
    # PYTHONPATH cannot hold a colon.
    return tuple(dict.fromkeys(path for path in paths if ":" not in path)) or (".",)
