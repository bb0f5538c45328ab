"""Finds the script that a job runs among the files of this machine."""

import os
import re
from codecs import BOM_UTF8
from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from trimast.jobs.description import BadDescription
from trimast.jobs.request import JobRequest
from trimast.model.jobs.choices import BATCH_ENTRY
from trimast.process.text_files import decode_text

DIRECTIVE: Final = "#SBATCH"
BATCH_SUFFIXES: Final = (".sbatch", ".slurm")
SCRIPT_POSITION: Final = "TRIMAST_SLURM_SCRIPT_POSITION"
"""The variable that says which word after `BATCH_ENTRY` stands for the copy of the script."""
_SUFFIXES: Final = (".bash", ".jl", ".js", ".pl", ".py", ".r", ".rb", ".sh", *BATCH_SUFFIXES)
_HEAD_BYTES: Final = 256 * 1024
SHELLS: Final = frozenset({"sh", "bash", "dash", "ksh", "zsh"})


def refuse_directives(job: JobRequest) -> None:
    """Raise BadDescription if a job would ignore the `#SBATCH` lines of its script.

    The command line translates them, and the resulting job does not run its script directly.
    """
    command = job.command or ()
    if isinstance(command, str):
        command = command.split()
    words = list(map(str, command))
    if not words:
        return
    path = words[find_script(words)]
    if has_directives(read_job_script(path, job.cwd)):
        raise BadDescription(
            f"command: the {DIRECTIVE} lines of {path} would be ignored; run `trimast submit "
            f"{path}`, or replace them with fields of the job"
        )


def read_job_script(path: str, cwd: str) -> str:
    """Return the beginning of a job's script, or "" if this machine lacks it."""
    # Like sbatch, look here first. Otherwise the task would find the script in its own directory.
    return read_script(path) or read_script(os.path.join(cwd, path))


def find_script(command: Sequence[str]) -> int:
    """Return the position of the script in a command such as `bash -l job.sh`, and otherwise 0."""
    if os.path.basename(command[0]) not in SHELLS:
        return 0
    words = enumerate(command[1:], 1)
    for position, word in words:
        if not word.startswith(("-", "+")):
            return position
        if word.startswith("--"):
            continue
        if "c" in word:
            break
        if "o" in word.lower():
            next(words, None)  # The option has a value, as in `-euo pipefail`.
    return 0


def read_script(path: str) -> str:
    """Return the beginning of a text file, or "" for anything else."""
    head = read_head(path)
    if b"\0" in head:
        return ""
    if needs_conversion(head):
        return decode_text(head, errors="surrogateescape")
    return head.decode(errors="surrogateescape")


def needs_conversion(script: bytes) -> bool:
    """Return whether a script has a BOM, or line endings that a shell does not know.

    The first line decides, because a carriage return elsewhere may be a part of the code.
    """
    return script.startswith(BOM_UTF8) or re.match(rb"[^\r\n]*+\r", script) is not None


def read_head(path: str) -> bytes:
    """Return the beginning of a regular file, or b"" for anything else."""
    try:
        if not os.path.isfile(path):
            return b""
        with open(path, "rb") as file:
            return file.read(_HEAD_BYTES)
    except OSError:
        return b""


def find_copied_script(job: JobRequest) -> str:
    """Return the path of the Slurm script of which a job has a copy, or ""."""
    position = job.env.get(SCRIPT_POSITION)
    command = job.words
    if position is None or tuple(command[: len(BATCH_ENTRY)]) != BATCH_ENTRY:
        return ""
    return str(command[len(BATCH_ENTRY) + int(position)])


def find_own_script(job: JobRequest) -> str:
    """Return the absolute path of the script that a job runs and brings along, or ""."""
    if script := find_copied_script(job):
        return os.path.abspath(script)
    names = set(map(os.path.basename, job.words))
    for file in job.files:
        is_named = os.path.basename(file) in names
        if is_named and (file.lower().endswith(_SUFFIXES) or read_head(file).startswith(b"#!")):
            return os.path.abspath(file)
    return ""


def is_batch_script(path: str, text: str) -> bool:
    return path.endswith(BATCH_SUFFIXES) or has_directives(text)


def has_directives(script: str) -> bool:
    """Return whether the script has an `#SBATCH` line that `sbatch` obeys."""
    header = takewhile(is_comment_or_empty, script.split("\n"))
    return any(line.startswith(DIRECTIVE) for line in header)


def is_comment_or_empty(line: str) -> bool:
    return line.strip()[:1] in ("", "#")
