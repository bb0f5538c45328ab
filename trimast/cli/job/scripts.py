"""Runs a script of this machine as `sbatch` does, and reports its `#SBATCH` lines."""

import os
import shlex
from collections.abc import Iterator, Mapping
from typing import Any, Final

from trimast.cli.job.spellings import NoEquivalent, translate
from trimast.jobs.environment import (
    inherits_environment,
    is_job_array,
    resolve_cwd,
    stays_in_sandbox,
)

_HEAD_BYTES: Final = 256 * 1024
_DIRECTIVE: Final = "#SBATCH"
_ARRAY_INDEX: Final = "SLURM_ARRAY_TASK_ID"
_ITEM_VARIABLES: Final = ("TRIMAST_ITEM", "TRIMAST_TASK_NUMBER")
_SUFFIXES: Final = (".sh", ".sbatch", ".slurm")
_SHELLS: Final = frozenset({"sh", "bash", "dash", "ksh", "zsh"})


def with_script(fields: Mapping[str, Any], *, is_local: bool) -> dict[str, Any]:
    """Return a job that can run its program if that is a script here, and else the same job.

    The script need not be executable, and is uploaded if the task would not find it.
    """
    program, *arguments = fields["command"]
    text = _read_script(program)
    job = dict(fields)
    if _ARRAY_INDEX in _read_script(_script_of(fields["command"])) and is_job_array(fields):
        job["env"] = {_ARRAY_INDEX: "{}", **fields.get("env", {})}
    is_script = text.startswith("#!") or program.endswith((*_SUFFIXES, ".py")) or _DIRECTIVE in text
    if not text or not is_script or _is_on_path(program):
        return job
    in_cwd = os.path.join(fields.get("cwd", ""), program)
    if os.path.exists(in_cwd) and not os.path.samefile(in_cwd, program):
        return job  # The task finds another file of this name in its directory.
    is_visible = inherits_environment(fields, is_local=is_local)
    if not is_visible and _may_exist_on_agent(program, fields):
        return job
    interpreter = _choose_interpreter(program, text)
    path = os.path.abspath(program)
    if is_visible:
        is_elsewhere = "cwd" in job or stays_in_sandbox(job)
        script = path if is_elsewhere else program
        return {**job, "command": [*interpreter, script, *arguments]}
    uploaded = os.path.relpath(path)
    if uploaded.startswith("../"):
        uploaded = os.path.basename(path)
    job["files"] = [*fields.get("files", ()), program]
    if "cwd" not in job:
        return {**job, "command": [*interpreter, uploaded, *arguments]}
    if not fields.get("files"):
        job["cwd"] = resolve_cwd(fields)
    line = f'exec {shlex.join(interpreter)} "$MESOS_SANDBOX/$0" "$@"'
    return {**job, "command": ["/bin/sh", "-c", line, uploaded, *arguments]}


def _choose_interpreter(program: str, text: str) -> list[str]:
    """Return the interpreter in the `#!` line of a script, or else the one for its suffix."""
    if text.startswith("#!"):
        shebang = text[2:].partition("\n")[0].strip()
        if shebang:
            # Like Linux, pass everything after the interpreter as a single argument.
            return shebang.split(maxsplit=1)
    if program.endswith(".py"):
        return ["python3"]
    return ["/bin/sh"]


def _is_on_path(program: str) -> bool:
    paths = (os.path.join(directory, program) for directory in os.get_exec_path())
    return "/" not in program and any(os.access(path, os.X_OK) for path in paths)


def _may_exist_on_agent(program: str, fields: Mapping[str, Any]) -> bool:
    """Return whether the user may mean a file that is installed on the agents, or fetched there."""
    is_installed = os.path.isabs(program) and os.access(program, os.X_OK)
    is_batch_script = program.endswith(_SUFFIXES) and not fields.get("image")
    return bool(fields.get("uris")) or (is_installed and not is_batch_script)


def mentions_item(fields: Mapping[str, Any]) -> bool:
    """Return whether the job, or a text file in its command, refers to the item of an instance."""
    files = "".join(map(_read_script, fields.get("command") or ()))
    job = repr([value for name, value in fields.items() if value and name != "items"])
    return "{}" in job or any(name in job + files for name in _ITEM_VARIABLES)


def describe_directives(command: list[str], options: Mapping[str, bool]) -> str | None:
    """Return a warning about the `#SBATCH` lines of a script, or None if it has none.

    Args:
        options: The options of `trimast submit`; see `list_options`.
    """
    script = _script_of(command)
    equivalents = list[str]()
    notes = list[str]()
    for words in _directives_in(_read_script(script)):
        try:
            translated = list(translate(words, options))
        except NoEquivalent as error:
            notes.append(str(error))
            continue
        if all(word.partition("=")[0] in options for word in translated):
            equivalents += translated
        else:
            notes.append(f"{shlex.join(words)} has no equivalent")
    if not equivalents and not notes:
        return None
    if equivalents:
        notes.insert(0, f"pass these options instead: {shlex.join(equivalents)}")
    return "\n  ".join([f"warning: the {_DIRECTIVE} lines of {script} are ignored", *notes])


def _directives_in(text: str) -> Iterator[list[str]]:
    """Yield each option of the `#SBATCH` lines with its value."""
    for line in text.splitlines():
        if not line.startswith(_DIRECTIVE):
            continue
        try:
            words = shlex.split(line.removeprefix(_DIRECTIVE), comments=True)
        except ValueError:
            words = line.split()[1:]
        starts = [index for index, word in enumerate(words) if word.startswith("-") or not index]
        for start, end in zip(starts, [*starts[1:], len(words)], strict=False):
            name, *values = words[start:end]
            # -e is --env on our command line, as in Docker.
            if name.startswith("-e"):
                yield [f"--error={name[2:] or ''.join(values)}"]
            else:
                yield [name, *values]


def _script_of(command: list[str]) -> str:
    """Return the program, or the script in a command such as `bash job.sh`."""
    is_shell = len(command) > 1 and os.path.basename(command[0]) in _SHELLS
    return command[is_shell]


def _read_script(path: str) -> str:
    """Return the beginning of a text file, or "" for anything else."""
    try:
        if not os.path.isfile(path):
            return ""
        with open(path, "rb") as file:
            head = file.read(_HEAD_BYTES)
    except OSError:
        return ""
    if b"\0" in head:
        return ""
    return head.decode(errors="replace")
