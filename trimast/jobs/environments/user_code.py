"""Adds the undeclared dependencies that a job's code uses on this machine.

That is the modules beside a script, and the packages of the user's Python; see decision 168. Every
submission passes through here, so slow modules are imported only for jobs with Python code.
"""

import os
import sys
from itertools import pairwise
from pathlib import Path
from typing import Final

from trimast.jobs.environments.declarations import (
    CONDA_SUFFIXES,
    CURRENT,
    SETUP_SCRIPT,
    is_conda_file,
    is_lock,
    is_unlocked,
)
from trimast.jobs.environments.interpreters import (
    Interpreter,
    find_active_prefix,
    find_user_python,
    is_dedicated,
    is_installed_program,
    is_isolated,
    read_virtual_environment,
)
from trimast.jobs.environments.launchers import list_shell_words, split_shell_words
from trimast.jobs.environments.programs import PYTHONS
from trimast.jobs.environments.sources import Sources, takes_default_packages
from trimast.jobs.project import can_be_project
from trimast.jobs.request import JobRequest
from trimast.jobs.shared_steps import run_once
lazy from trimast.jobs.environments.imports import (
    follow_imports,
    list_files,
    list_imports,
    list_project_files,
    read_imports,
)
lazy from trimast.jobs.environments.own_environment import list_environments

_NO_EVIDENCE: Final = (*PYTHONS, "trimast")
"""The programs that agents may have without any environment."""


def add_local_modules(job: JobRequest) -> JobRequest:
    """Return a job outside a project with the modules that its scripts or its command import."""
    words = _list_own_words(job)
    names = set(map(os.path.basename, words))
    scripts = [Path(os.path.abspath(file)) for file in job.files if os.path.basename(file) in names]
    scripts = [script for script in scripts if script.suffix == ".py"]
    if not (scripts or names.intersection(PYTHONS)):
        return job
    modules = follow_imports(Path.cwd(), _list_command_imports(job))
    for script in scripts:
        modules += follow_imports(script.parent, read_imports([str(script)]))
    return job._replace(files=[*job.files, *map(str, modules)])


def add_user_python(job: JobRequest, sources: Sources) -> Sources:
    """Return the sources with the user's Python, and with its packages if the job needs them.

    Args:
        job: It has its local modules, and its command still has its launcher.
    """
    requirements = sources.requirements
    paths = [Path(entry) for entry in requirements or ()]
    if paths and (active := _prefer_active_conda(job, sources, paths[0])):
        return active
    if paths and all(is_lock(path) or is_conda_file(path) for path in paths):
        return sources._replace(interpreter=_find_locked_environment(sources, paths))
    is_default = takes_default_packages(job)
    if requirements and is_default:
        is_default = is_unlocked(Path(requirements[0])) and not job.is_long_lived
    if not is_default or job.has_selection:
        if requirements is None:
            return sources
        return sources._replace(interpreter=_find_python(job, sources))
    if requirements:
        interpreter = _find_python(job, sources)
        # The running Trimast stands in for the declared one.
        imports = interpreter.select_installed(_list_modules(job, sources) - {"trimast"})
        return sources._replace(interpreter=interpreter, imports=imports)
    return _add_undeclared(job, sources)


def _find_locked_environment(sources: Sources, declarations: list[Path]) -> Interpreter | None:
    """Return the user's installation of a lock. Starting its Python would take time."""
    if any(map(is_conda_file, declarations)):
        return None
    directory = sources.project or declarations[0].absolute().parent
    for prefix in list_environments(directory):
        is_for_project = prefix.is_relative_to(directory) or is_dedicated(prefix)
        if is_for_project and (interpreter := read_virtual_environment(prefix)):
            return interpreter
    return None


def _prefer_active_conda(job: JobRequest, sources: Sources, declaration: Path) -> Sources | None:
    """Return the sources with the active conda environment, if the job's code imports from it.

    No declaration without a lock has both its Python and all that was installed by hand.
    """
    is_default = takes_default_packages(job) and not (job.is_long_lived or job.has_selection)
    is_open = is_unlocked(declaration) or declaration.suffix in CONDA_SUFFIXES
    prefix = find_active_prefix() if is_default and is_open and sys.platform == "linux" else None
    if prefix is None or not (is_isolated(prefix) and os.path.isdir(prefix / "conda-meta")):
        return None
    interpreter = _find_python(job, sources)
    imports = interpreter.select_installed(_list_modules(job, sources) - {"trimast"})
    if not imports or interpreter.prefix != prefix or job.python_version:
        return None
    return sources._replace(requirements=(CURRENT,), interpreter=interpreter, imports=imports)


def _add_undeclared(job: JobRequest, sources: Sources) -> Sources:
    command = sources.command or job.words
    program = command[0] if command else ""
    if os.path.isabs(program) and os.path.basename(program).startswith("python"):
        return sources  # The job runs an interpreter of the agents.
    words = _list_own_words(job)
    if sources.project is not None:
        words = list_shell_words(job.command or ())
    runs_program = False
    if program not in _NO_EVIDENCE:
        runs_program = run_once(("installed", program), lambda: is_installed_program(program))
    # Agents may lack `python`, which can be replaced only at the start of a command.
    runs_program |= "python" in words[1:]
    runs_python = not set(PYTHONS).isdisjoint(map(os.path.basename, words))
    modules = _list_modules(job, sources)
    if not (runs_program or runs_python or modules or sources.command):
        return sources
    interpreter = _find_python(job, sources)
    imports = interpreter.select_installed(modules)
    # Few jobs need all that a global installation has, or the environment of Trimast itself.
    if runs_program or imports or is_dedicated(interpreter.prefix):
        return sources._replace(requirements=(CURRENT,), interpreter=interpreter, imports=imports)
    return sources


def _find_python(job: JobRequest, sources: Sources) -> Interpreter:
    """Prefer a virtual environment that the command names, as in `.venv/bin/python`."""
    paths = (word.rpartition("/bin/")[0] for word in list_shell_words(job.command or ()))
    named = [Path(path).absolute() for path in paths if os.path.isfile(f"{path}/pyvenv.cfg")]
    directory = sources.project
    if directory is None and can_be_project(Path.cwd()):
        directory = Path.cwd()
    key = ("python", directory, *named)
    return run_once(key, lambda: find_user_python([*named, *list_environments(directory)]))


def _list_modules(job: JobRequest, sources: Sources) -> set[str]:
    """Return the top-level modules that the command and the files of a job import."""
    runs_python = not set(PYTHONS).isdisjoint(_list_own_words(job))
    if not (sources.project or job.files or runs_python):
        return set()
    key = ("imports", sources.project, tuple(job.files), job.exclusions)
    names = [*_list_command_imports(job), *run_once(key, lambda: _list_file_imports(job, sources))]
    return {name.partition(".")[0] for name in names}


def _list_file_imports(job: JobRequest, sources: Sources) -> set[str]:
    files = []
    if sources.project is not None and sources.project.is_dir():
        files = list_project_files(sources.project, job.exclusions, is_implicit=not job.has_project)
    for path in map(os.path.abspath, job.files):
        files += list_files(Path(path), job.exclusions) if os.path.isdir(path) else [path]
    # Only a build runs the setup script.
    code = [file for file in files if not file.endswith(f"/{SETUP_SCRIPT}")]
    return set(read_imports(code))


def _list_command_imports(job: JobRequest) -> list[str]:
    """Return the modules in `python -m MODULE` and `python -c CODE`."""
    words = _list_own_words(job)
    names = [word for option, word in pairwise(words) if option == "-m"]
    return [*names, *list_imports("\n".join(job.words).replace("'", "\n").replace('"', "\n"))]


def _list_own_words(job: JobRequest) -> list[str]:
    return split_shell_words("\n".join(job.words))
