"""Decides what a submission sends, without contacting the cluster; see `request.py`.

Every submission passes through here, so slow modules are imported only for jobs that need them.
"""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from trimast.jobs.answers import add_answered_files
from trimast.jobs.description import BadDescription
from trimast.jobs.environments.declarations import CURRENT
from trimast.jobs.environments.launchers import (
    check_conda_environments,
    check_launchers,
    find_foreign_python,
    plan_shims,
    put_shims_on_path,
)
from trimast.jobs.environments.programs import find_python_script
from trimast.jobs.environments.sources import Sources, sends_local_code
from trimast.jobs.environments.summary import Summary, summarize
from trimast.jobs.environments.user_code import add_local_modules, add_user_python
from trimast.jobs.request import JobRequest
from trimast.jobs.script_files import find_copied_script
from trimast.jobs.selection import Selection
from trimast.jobs.shared_steps import ensure_sharing, run_once
lazy from trimast.jobs.bundle import select_files
lazy from trimast.jobs.environments.archives import Archive, obtain_archive
lazy from trimast.jobs.environments.inputs import Request
lazy from trimast.jobs.environments.layout import (
    find_extracted_uris,
    find_start_directory,
    find_task_path,
)
lazy from trimast.jobs.environments.own_environment import list_environments
lazy from trimast.jobs.project_files import warn_once

_SYSTEM_DIRECTORIES: Final = ("/bin", "/dev", "/etc", "/lib", "/proc", "/run", "/sys", "/usr")


class Plan(NamedTuple):
    """A job with all that it needs from this machine.

    Attributes:
        job: Its command is final, and its paths are still those of this machine.
        archive: Its resolved environment, or None.
        shims: See `plan_shims`.
        is_engine: Whether it runs the workers of an engine; see `select_files`.
        unsent, notices: See `Summary`.
        key: Plans with the same key send the same files and packages; see `run_once`.
    """

    job: JobRequest
    sources: Sources
    archive: "Archive | None" = None  # noqa: UP037 - NamedTuple would import it.
    shims: Mapping[str, str] = {}
    is_engine: bool = False
    selection: Selection = Selection()
    unsent: Sequence[str] = ()
    key: str = ""
    notices: Sequence[str] = ()

    @property
    def sends_files(self) -> bool:
        return self.sources.project is not None or bool(self.job.files)

    def select_files(self) -> Selection:
        """Return the files to send as they are now. Raises BadDescription."""
        if not self.sends_files:
            return Selection()
        declarations = set() if self.archive is None else self.archive.list_declarations()
        return select_files(
            self.job, self.sources.project, is_engine=self.is_engine, declarations=declarations
        )

    def with_files(self) -> Plan:
        """Return the plan with its `selection` and `unsent`. Raises BadDescription."""
        selection = run_once(("select", self.key), self.select_files)
        if self.sends_files and not self.job.inherits_environment:
            _warn_about_archives(self.job, self.sources.project)
        plan = self._replace(selection=selection)
        return plan._replace(unsent=_list_unsent_arguments(plan))

    def summarize(self) -> Summary:
        """Return what the job gets, and how that differs from the user's own environment."""
        summary = run_once(("summarize", self.key), self._summarize)
        return summary._replace(unsent=self.unsent, notices=self.notices)

    def _summarize(self) -> Summary:
        project = self.sources.project
        summary = summarize(self.sources, self.selection, self.archive)
        if project is None or self.job.has_image or self.is_engine:
            return summary
        environments = list_environments(project)
        if interpreter := self.sources.interpreter:
            environments = iter([interpreter.prefix] if interpreter.is_isolated else [])
        if self.sources.requirements != (CURRENT,):
            summary = summary.compared_with(environments)
        if self.archive is None and not (self.job.requirements or self.job.has_environment):
            has_python_code = any(file.name.endswith(".py") for file in summary.files)
            summary = summary._replace(lacks_declaration=has_python_code)
        return summary


def make_plan(job: JobRequest, sources: Sources) -> Plan:
    """Resolve the environment of a job with a command, and select its files.

    Raises:
        BadDescription
    """
    with ensure_sharing():  # Both the environment and the selection need the project's files.
        return _make_plan(job, sources)


def _make_plan(job: JobRequest, sources: Sources) -> Plan:
    if job.exclude and not job.files and sources.project is None:
        raise BadDescription(
            "exclude: applies to uploaded directories, so it needs --file or --project (`files` or"
            " `project` in Python); to avoid agents, use --constraint ATTRIBUTE!=VALUE"
        )
    planned = _add_script(job, sources)
    if sources.project is None and sends_local_code(job):
        planned = add_local_modules(planned)
    planned = _add_python_path(planned, sources.project)
    sources = add_user_python(job._replace(files=planned.files), sources)
    archive = _obtain_environment(job, sources)
    if archive is None:
        sources = sources._replace(requirements=None)
        if planned.words[:1] == ["python"] and sends_local_code(job):  # Agents may lack that name.
            planned = planned._replace(command=["python3", *planned.words[1:]])
    command = planned.command or ()
    shims = {}
    if archive is not None and not job.inherits_environment:
        _warn_about_foreign_python(command)
        if not job.requirements:
            check_conda_environments(job.command or (), sources.project or Path())
        if sources.project is not None:
            check_launchers(job.command or (), sources.project)
            shims = plan_shims(command, sources.project)
            planned = planned._replace(command=put_shims_on_path(command, shims))
    planned = add_answered_files(planned, sources.project)
    return Plan(planned, sources, archive, shims, key=_make_key(planned, sources)).with_files()


def _make_key(job: JobRequest, sources: Sources) -> str:
    """Return what decides the files and packages of a job. Its name and its size do not."""
    job = job._replace(verbatim={}, command=None, env={})
    return repr((job, sources._replace(command=None)))


def _add_python_path(job: JobRequest, project: Path | None) -> JobRequest:
    """Return a job with those entries of the user's PYTHONPATH that lie in its project."""
    if project is None or "PYTHONPATH" in job.env or not sends_local_code(job):
        return job
    entries = map(os.path.realpath, filter(None, os.environ.get("PYTHONPATH", "").split(":")))
    inside = [entry for entry in entries if Path(entry).is_relative_to(project)]
    if not inside:
        return job
    return job._replace(env={**job.env, "PYTHONPATH": ":".join(inside)})


def _list_unsent_arguments(plan: Plan) -> list[str]:
    """Return the arguments that name data of this machine, unless the job may have it."""
    job = plan.job
    if job.inherits_environment or job.cwd or job.has_image or job.uris:
        return []
    arguments = (word.partition("=")[2] or word for word in job.words[1:])
    script = find_copied_script(job)
    paths = [path for path in dict.fromkeys(arguments) if path != script and _names_data(path)]
    if not paths:
        return []
    sent = {entry.path for entry in plan.selection.entries}
    sent -= {omission.path for omission in plan.selection.omissions}
    if plan.sources.project is not None:
        sent.add(str(plan.sources.project))
    named = list(map(os.path.abspath, job.files))

    def is_found(path: str) -> bool:
        place = Path(os.path.abspath(path))
        is_sent = not sent.isdisjoint({str(place), os.path.realpath(place)})
        return not os.path.isabs(path) and (is_sent or any(map(place.is_relative_to, named)))

    return [path for path in paths if not is_found(path)]


def _names_data(path: str) -> bool:
    """Return whether a path exists here, and is not one that every machine has."""
    if os.path.normpath(path) in (".", "/", "/tmp") or path.startswith(_SYSTEM_DIRECTORIES):
        return False
    return os.path.isfile(path) or os.path.isdir(path)


def _obtain_environment(job: JobRequest, sources: Sources) -> Archive | None:
    if sources.requirements is None:
        return None
    request = Request.from_job(job, sources.requirements, sources.project)._replace(
        keeps_versions=job.is_long_lived, interpreter=sources.interpreter, imports=sources.imports
    )
    try:
        return run_once(("resolve", repr(request)), lambda: obtain_archive(request))
    except BadDescription as error:
        if job.asks_for_environment or sources.requirements != (CURRENT,):
            raise
        if sources.imports:
            raise BadDescription(
                f"{error}; the job imports {sources.imports[0]} from {request.user_python.prefix}."
                " Name a file with --requirements, or `none` if the agents have all that it needs"
            ) from None
        # The agents may have all that the job needs.
        warn_once(f"the job lacks the packages of {request.user_python.prefix}; {error}")
        return None


def _add_script(job: JobRequest, sources: Sources) -> JobRequest:
    """Return a job that finds its Python script, and runs it with the `python3` on its PATH."""
    if sources.command is not None:
        job = job._replace(command=sources.command)
    inherits = job.inherits_environment
    command = job.words
    position = sources.script_position
    if position is None and inherits and job.stays_in_sandbox and not job.brings_files:
        # Without an environment, a script that is itself the program keeps its interpreter.
        position = find_python_script(command) or None
    if position is None:
        return job
    script = command[position]
    if not inherits:
        job = job._replace(files=[*job.files, script])  # .gitignore may name it.
        script = find_task_path(job, script, sources.project)
    elif job.stays_in_sandbox:
        script = job.escape(os.path.abspath(script))
    interpreter = command[:position] or ["python3"]
    return job._replace(command=[*interpreter, script, *command[position + 1 :]])


def _warn_about_foreign_python(command: str | Sequence[str]) -> None:
    if words := find_foreign_python(command):
        warn_once(
            f"`{words}` may select a Python of the agent, which lacks the job's packages; run plain"
            " `python3` to get them, or pass --requirements none"
        )


def _warn_about_archives(job: JobRequest, project: Path | None) -> None:
    start = find_start_directory(job, project)
    if start == ".":
        return
    for name in find_extracted_uris(job):
        warn_once(f"{name} is extracted in $MESOS_SANDBOX, but the task starts below, in {start}")
