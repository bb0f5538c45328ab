"""Runs a script of this machine as `sbatch` does."""

import os
import re
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from trimast.jobs.environment import (
    inherits_environment,
    is_job_array,
    list_parameters,
    resolve_cwd,
    stays_in_sandbox,
)
from trimast.jobs.environments.launchers import split_shell_words
from trimast.jobs.environments.layout import find_sandbox_path, find_task_path
from trimast.jobs.environments.programs import is_on_path, names_python
from trimast.jobs.environments.sources import Sources, choose_for_command, choose_from_fields
from trimast.jobs.script_files import (
    BATCH_SUFFIXES,
    find_script,
    has_directives,
    read_job_script,
    read_script,
)
from trimast.model.jobs.braces import count_placeholders
from trimast.slurm.batch import BatchJob, Script, describe_array
from trimast.slurm.request import Layout, Request
from trimast.slurm.terms import Term

_ARRAY_INDEX: Final = "SLURM_ARRAY_TASK_ID"
_ITEM_VARIABLES: Final = ("TRIMAST_ITEM", "TRIMAST_TASK_NUMBER")
_SUFFIXES: Final = (".sh", *BATCH_SUFFIXES)


class PreparedJob(NamedTuple):
    """A job that is ready to be submitted.

    Attributes:
        warnings: A line for each request in Slurm's terms that has no effect.
        output: The file that receives its stdout, or "".
        waits: Its script asks to wait for it.
        unsent: The local files that the command names, but that its tasks will not find.
    """

    fields: dict[str, Any]
    warnings: list[str]
    output: str
    waits: bool = False
    unsent: Sequence[str] = ()


def prepare_job(
    fields: Mapping[str, Any], terms: Sequence[Term], *, is_local: bool, is_interactive: bool
) -> PreparedJob:
    """Apply the options of Slurm, from the command line and the script, and make the script run.

    Args:
        fields: The job, with a name only if the user has chosen one.
        is_interactive: The user reads the output, so that it needs no file.

    Raises:
        ValueError: The request is invalid, or cannot be honored.
    """
    command = fields["command"] or [""]
    position = find_script(command)
    path = command[position]
    script = Script(path, read_job_script(path, fields))
    is_wrapped = any(term.option.name == "wrap" for term in terms)
    reads_index = _ARRAY_INDEX in script.text and is_job_array(fields)
    if not (script.is_for_sbatch or script.uses_slurm or is_wrapped or reads_index):
        request = Request(terms, fields, Layout.SINGLE)
        job = request.fields
        if "array" in job:
            # Only a program that the command starts may read the index. These variables alone
            # make no library believe that it runs under Slurm.
            job["env"] = describe_array(job) | job.get("env", {})
        if fields["command"] and read_script(command[0]):
            # A Python script with a project or an environment is sent together with those.
            is_sent = choose_for_command(job, is_local=is_local).script_position is not None
            if not is_sent:
                job = with_script(job, is_local=is_local)
        unsent = _list_unsent_arguments(job, is_local=is_local)
        return PreparedJob(job, request.warnings, job.get("output", ""), unsent=unsent)
    batch = BatchJob(script, terms, fields, is_local=is_local)
    if script.is_for_sbatch and not is_interactive:
        batch.add_default_output()
    sources = choose_from_fields(batch.fields, is_local=is_local)
    if sources.project is None and not inherits_environment(batch.fields, is_local=is_local):
        batch.warnings += _describe_unsent_files(script, batch.fields)
    if script.is_for_sbatch and script.can_be_copied:
        interpreter = command[:position] or _choose_interpreter(script.path, script.text, sources)
        job = {**batch.fields, "command": [*interpreter, *command[position:]]}
        job = batch.wrap(job, script_position=len(interpreter))
    else:
        job = batch.wrap(with_script(batch.fields, is_local=is_local), script_position=None)
    return PreparedJob(job, batch.warnings, batch.fields.get("output", ""), batch.waits)


def _select_unsent(words: Sequence[str], fields: Mapping[str, Any]) -> list[str]:
    """Return the words that are relative paths of local files, unless the job may have them."""
    if any(fields.get(name) for name in ("cwd", "image", "uris")):
        return []
    sent = [os.path.abspath(path) for path in fields.get("files", ())]
    return [
        word
        for word in dict.fromkeys(words)
        if os.path.isfile(word)
        and not os.path.isabs(word)
        and not any(map(Path(os.path.abspath(word)).is_relative_to, sent))
    ]


def _list_unsent_arguments(fields: Mapping[str, Any], *, is_local: bool) -> list[str]:
    """Return the unsent files among the arguments of a job. A project reports its own omissions."""
    command = fields.get("command") or []
    unsent = _select_unsent(command[1:], fields)
    if not unsent or inherits_environment(fields, is_local=is_local):
        return []
    sources = choose_for_command(fields, is_local=is_local)
    if sources.project is not None:
        return []
    if sources.script_position is None:
        return unsent
    script = (sources.command or command)[sources.script_position]
    return [path for path in unsent if path != script]


def _describe_unsent_files(script: Script, fields: Mapping[str, Any]) -> list[str]:
    """Warn about files that a batch script names. Few scripts fail if one of their steps does."""
    words = split_shell_words("\n".join([script.text, *fields["command"]]))
    unsent = _select_unsent(words, {**fields, "files": [script.path, *fields.get("files", ())]})
    if not unsent:
        return []
    remedy = "pass --project . to send this directory, or --cwd . if the agents share it"
    return [f"{', '.join(unsent)}: not sent with the job; {remedy}"]


def with_script(fields: Mapping[str, Any], *, is_local: bool) -> dict[str, Any]:
    """Return a job that can run its program if that is a script here, and else the same job.

    The script need not be executable, and is uploaded if the task would not find it.
    """
    program, *arguments = fields["command"]
    text = read_script(program)
    job = dict(fields)
    is_script = (
        text.startswith("#!") or program.endswith((*_SUFFIXES, ".py")) or has_directives(text)
    )
    if not text or not is_script or is_on_path(program):
        return job
    in_cwd = os.path.join(fields.get("cwd", ""), program)
    if os.path.exists(in_cwd) and not os.path.samefile(in_cwd, program):
        return job  # The task finds another file of this name in its directory.
    is_visible = inherits_environment(fields, is_local=is_local)
    if not is_visible and _may_exist_on_agent(program, fields):
        return job
    sources = choose_from_fields(fields, is_local=is_local)
    interpreter = _choose_interpreter(program, text, sources)
    path = os.path.abspath(program)
    if is_visible:
        is_elsewhere = "cwd" in job or stays_in_sandbox(job)
        script = path if is_elsewhere else program
        return {**job, "command": [*interpreter, script, *arguments]}
    job["files"] = [*fields.get("files", ()), program]
    if "cwd" not in job:
        script = find_task_path(fields, program, sources.project)
        return {**job, "command": [*interpreter, script, *arguments]}
    if not fields.get("files") and sources.project is None:
        job["cwd"] = resolve_cwd(fields)
    uploaded = find_sandbox_path(program, sources.project)
    line = f'exec {shlex.join(interpreter)} "$MESOS_SANDBOX/$0" "$@"'
    return {**job, "command": ["/bin/sh", "-c", line, uploaded, *arguments]}


def _choose_interpreter(program: str, text: str, sources: Sources) -> list[str]:
    """Return the interpreter in the `#!` line of a script, or else the one for its suffix."""
    if text.startswith("#!"):
        shebang = text[2:].partition("\n")[0].strip()
        if sources.requirements is not None and names_python(shebang):
            return ["python3"]  # This finds the interpreter of the environment.
        if shebang:
            # Like Linux, pass everything after the interpreter as a single argument.
            return shebang.split(maxsplit=1)
    if program.endswith(".py"):
        return ["python3"]
    return ["/bin/sh"]


def _may_exist_on_agent(program: str, fields: Mapping[str, Any]) -> bool:
    """Return whether the user may mean a file that is installed on the agents, or fetched there."""
    is_installed = os.path.isabs(program) and os.access(program, os.X_OK)
    is_batch_script = program.endswith(_SUFFIXES) and not fields.get("image")
    return bool(fields.get("uris")) or (is_installed and not is_batch_script)


def mentions_item(fields: Mapping[str, Any]) -> bool:
    """Return whether the job, or a text file in its command, refers to the item of an instance."""
    files = "".join(map(read_script, fields.get("command") or ()))
    job = repr([value for name, value in fields.items() if value and name != "items"])
    return "{}" in job or any(name in job + files for name in _ITEM_VARIABLES)


def describe_unused_parameters(fields: Mapping[str, Any]) -> list[str]:
    """Return a warning for each parameter that may not reach the program."""
    names = list_parameters(fields)
    if not names:
        return []
    command = fields.get("command") or ()
    files = "".join(map(read_script, command))
    scripts = "".join(read_script(word) for word in command if word.endswith(_SUFFIXES))
    code = re.sub("(?m)^#.*", "", scripts)
    job = str([value for name, value in fields.items() if name not in ("items", "grid", "name")])
    used = set(re.findall(r"""[${"'](\w+)""", job + files))
    warnings = []
    for name in names:
        if count_placeholders(code, [name]):
            warnings.append(f'{{{name}}} is not replaced inside a script; write "${name}" there')
        elif name not in used:
            warnings.append(f"the command has no {{{name}}}, so that parameter is only in ${name}")
    return warnings
