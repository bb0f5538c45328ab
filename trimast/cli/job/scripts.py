"""Runs a script of this machine as `sbatch` does."""

import os
import re
import shlex
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from trimast.jobs.description import BadDescription, validate_utf8
from trimast.jobs.environments.launchers import split_shell_words
from trimast.jobs.environments.programs import is_on_path, names_python
from trimast.jobs.environments.sources import Sources, choose_for_command, choose_from_fields
from trimast.jobs.request import JobRequest, parse_job
from trimast.jobs.script_files import (
    BATCH_SUFFIXES,
    SHELLS,
    find_script,
    has_directives,
    needs_conversion,
    read_head,
    read_job_script,
    read_script,
)
from trimast.jobs.slurm.request import ListAgents, Request, choose_layout
from trimast.jobs.slurm.terms import Term
from trimast.model.strings import validate_argument
from trimast.process.text_files import NOT_UTF8
from trimast.slurm.batch import BatchJob, Script, describe_array
lazy from trimast.jobs.environments.layout import find_sandbox_path, find_task_path
lazy from trimast.jobs.parameters import list_used_names, read_shell_scripts
lazy from trimast.jobs.slurm.runtime import describe_resources
lazy from trimast.model.jobs.braces import count_placeholders

_ARRAY_INDEX: Final = "SLURM_ARRAY_TASK_ID"
_FOREIGN_LIST: Final = re.compile(
    r"[\[(][^\]),]*,.*[\])]|(?!\d\d:[0-5]\d:[0-5]\d$)-?[0-9.e-]{1,20}(:-?[0-9.e-]{1,20}){2}"
)
"""A list or a range of another tool. A time of day is none, nor is `[0-9],[a-z]`."""
_SUFFIXES: Final = (".sh", *BATCH_SUFFIXES)
_INTERPRETERS: Final = {
    **dict.fromkeys(_SUFFIXES, "bash"),
    ".bash": "bash",
    ".jl": "julia",
    ".js": "node",
    ".pl": "perl",
    ".py": "python3",
    ".r": "Rscript",
    ".rb": "ruby",
}
_REMEDIES: Final = {
    ".ipynb": "run a notebook with its interpreter: jupyter execute --inplace {}",
    **dict.fromkeys((".json", ".yaml", ".yml"), "job files are TOML, as in job.toml"),
    ".toml": "pass a job file to `trimast submit`, without arguments",
}


class PreparedJob(NamedTuple):
    """A job that is ready to be submitted.

    Attributes:
        warnings: A line for each request in Slurm's terms that has no effect.
        output: The file that receives its stdout, or "".
        waits: Its script asks to wait for it.
    """

    job: JobRequest
    warnings: list[str]
    output: str
    waits: bool = False


def prepare_job(
    fields: Mapping[str, Any],
    terms: Sequence[Term],
    *,
    is_local: bool,
    is_interactive: bool,
    list_agents: ListAgents = list,
) -> PreparedJob:
    """Apply the options of Slurm, from the command line and the script, and make the script run.

    Args:
        fields: The job, with a name only if the user has chosen one.
        is_interactive: The user reads the output, so that it needs no file.
        list_agents: See `Request`.

    Raises:
        ValueError: The request is invalid, or cannot be honored.
    """
    given = parse_job(fields, is_local=is_local)
    command = given.words or [""]
    position = find_script(command)
    path = command[position]
    _check_program(path, given, has_interpreter=position > 0)
    script = Script(path, read_job_script(path, given.cwd))
    is_wrapped = any(term.option.name == "wrap" for term in terms)
    reads_index = _ARRAY_INDEX in script.text and given.is_array
    if not (script.is_for_sbatch or script.uses_slurm or is_wrapped or reads_index):
        request = Request(terms, fields, choose_layout(terms, fields), list_agents)
        job = parse_job(request.fields, is_local=is_local)
        if "nodes" in request.fields:
            job = job._replace(env={**describe_resources(request), **job.env})
        if "array" in request.fields:
            # Only a program that the command starts may read the index. These variables alone
            # make no library believe that it runs under Slurm.
            job = job._replace(env={**describe_array(request.fields), **job.env})
        # A Python script with a project or an environment is sent together with those.
        if read_script(path) and choose_for_command(job).script_position is None:
            job = with_script(job)
        output = request.fields.get("output", "")
        return PreparedJob(job, request.warnings, output)
    batch = BatchJob(script, terms, fields, is_local=is_local, list_agents=list_agents)
    if script.is_for_sbatch and not is_interactive:
        batch.add_default_output()
    job = batch.job
    sources = choose_from_fields(job)
    if sources.project is None and not job.inherits_environment:
        batch.warnings += _describe_unsent_files(script, job)
    if script.is_for_sbatch and script.can_be_copied:
        interpreter = command[:position] or _choose_interpreter(script.path, script.text, sources)
        job = job._replace(command=[*interpreter, *command[position:]])
        job = batch.wrap(job, script_position=len(interpreter))
    else:
        job = batch.wrap(with_script(job), script_position=None)
    return PreparedJob(job, batch.warnings, batch.fields.get("output", ""), batch.waits)


def _check_program(path: str, job: JobRequest, *, has_interpreter: bool) -> None:
    """Raise ValueError if the command is a file of this machine that no agent could run."""
    head = read_head(path)
    if not head or is_on_path(path) or job.uris:
        return
    if head.startswith((BOM_UTF16_LE, BOM_UTF16_BE)):
        raise ValueError(f"{path} {NOT_UTF8}")
    suffix = _suffix_of(path)
    if has_interpreter or not suffix or _is_script(path, read_script(path)):
        return
    if suffix in _REMEDIES or not (b"\0" in head or os.access(path, os.X_OK)):
        remedy = _REMEDIES.get(suffix, "put its interpreter before it, or give it a #! line")
        raise ValueError(f"{path} is not a program; {remedy.format(shlex.quote(path))}")


def _suffix_of(path: str) -> str:
    return os.path.splitext(path)[1].lower()


def _is_script(path: str, text: str) -> bool:
    return text.startswith("#!") or _suffix_of(path) in _INTERPRETERS or has_directives(text)


def _convert_script(interpreter: list[str], path: str, job: JobRequest) -> list[str]:
    """Return the words before a script. A shell gets a converted copy if it cannot read the file.

    Raises:
        ValueError: The script would not work as an argument of `-c`.
    """
    is_shell = not SHELLS.isdisjoint(map(os.path.basename, " ".join(interpreter).split()))
    if not is_shell or not needs_conversion(read_head(path)):
        return interpreter
    text = read_script(path)
    if "BASH_SOURCE" in text or validate_utf8(text) or validate_argument(text):
        raise ValueError(f"{path} has a BOM or DOS line breaks; convert the file with dos2unix")
    return [*interpreter, "-c", job.escape(text)]


def _select_unsent(words: Sequence[str], job: JobRequest) -> list[str]:
    """Return the words that are relative paths of local files, unless the job may have them."""
    if job.cwd or job.has_image or job.uris:
        return []
    sent = [os.path.abspath(path) for path in job.files]
    return [
        word
        for word in dict.fromkeys(words)
        if os.path.isfile(word)
        and not os.path.isabs(word)
        and not any(map(Path(os.path.abspath(word)).is_relative_to, sent))
    ]


def _describe_unsent_files(script: Script, job: JobRequest) -> list[str]:
    """Warn about files that a batch script names. Few scripts fail if one of their steps does."""
    words = split_shell_words("\n".join([script.text, *job.words]))
    unsent = _select_unsent(words, job._replace(files=[script.path, *job.files]))
    if not unsent:
        return []
    remedy = "pass --project . to send this directory, or --cwd . if the agents share it"
    return [f"{', '.join(unsent)}: not sent with the job; {remedy}"]


def with_script(job: JobRequest) -> JobRequest:
    """Return a job that can run its program if that is a script here, and else the same job.

    The script need not be executable, and is uploaded if the task would not find it.
    """
    if position := find_script(job.words):
        shell = _convert_script(job.words[:position], job.words[position], job)
        return job._replace(command=[*shell, *job.words[position:]])
    program, *arguments = job.words
    text = read_script(program)
    if not text or not _is_script(program, text) or is_on_path(program):
        return job
    in_cwd = os.path.join(job.cwd, program)
    if os.path.exists(in_cwd) and not os.path.samefile(in_cwd, program):
        return job  # The task finds another file of this name in its directory.
    if not job.inherits_environment and _may_exist_on_agent(program, job):
        return job
    sources = choose_from_fields(job)
    interpreter = _convert_script(_choose_interpreter(program, text, sources), program, job)
    if job.inherits_environment:
        is_elsewhere = job.cwd or job.stays_in_sandbox
        script = os.path.abspath(program) if is_elsewhere else program
        return job._replace(command=[*interpreter, script, *arguments])
    files = [*job.files, program]
    if not job.cwd:
        script = find_task_path(job, program, sources.project)
        return job._replace(files=files, command=[*interpreter, script, *arguments])
    if not job.files and sources.project is None:
        job = job._replace(cwd=job.resolve_cwd())
    uploaded = find_sandbox_path(program, sources.project)
    line = f'exec {shlex.join(interpreter)} "$MESOS_SANDBOX/$0" "$@"'
    return job._replace(files=files, command=["/bin/sh", "-c", line, uploaded, *arguments])


def _choose_interpreter(program: str, text: str, sources: Sources) -> list[str]:
    """Return the interpreter in the `#!` line of a script, or else the one for its suffix."""
    if text.startswith("#!"):
        shebang = text[2:].partition("\n")[0].strip()
        if sources.requirements is not None and names_python(shebang):
            return ["python3"]  # This finds the interpreter of the environment.
        if shebang:
            # Like Linux, pass everything after the interpreter as a single argument.
            return shebang.split(maxsplit=1)
    return [_INTERPRETERS.get(_suffix_of(program), "bash")]


def _may_exist_on_agent(program: str, job: JobRequest) -> bool:
    """Return whether the user may mean a file that is installed on the agents, or fetched there."""
    is_installed = os.path.isabs(program) and os.access(program, os.X_OK)
    is_batch_script = program.endswith(_SUFFIXES) and not job.has_image
    return bool(job.uris) or (is_installed and not is_batch_script)


def check_parameters(job: JobRequest) -> None:
    """Raise BadDescription if a parameter cannot have the values or the effect that are meant."""
    if not job.parameters:
        return
    fields = job.to_fields()
    for name, text in fields.get("grid", {}).items():
        if isinstance(text, str) and _FOREIGN_LIST.fullmatch(text):
            raise BadDescription(
                f"--grid {name}={text} is not a list of values; write them as in {name}=1,2,3, or"
                " use --each-row for values that look like this"
            )
    code = read_shell_scripts(job.words)
    used = list_used_names(fields)
    for name in job.parameters:
        if name not in used and count_placeholders(code, [name]):
            raise BadDescription(
                f'{{{name}}} is not replaced inside a script; write "${name}" there'
            )
