"""The options of `srun`, and the check of a script's steps at its submission."""

import re
import shlex
from collections.abc import Iterator
from typing import Final, NamedTuple

from trimast.jobs.slurm.options import OPTIONS, Treatment

SHORT_OPTIONS: Final = "A:B:C:c:D:Ee:G:i:I::J:k::K::L:lm:N:n:Oo:p:Qq:r:st:uvW:w:x:X"
_OBEYED: Final = """
    chdir: cpus-per-task: error: exclude: export: gpu-bind: gpus: gpus-per-node: gpus-per-task:
    gres: input: job-name: jobid: kill-on-bad-exit:: label mpi: nodelist: nodes: ntasks:
    ntasks-per-gpu: ntasks-per-node: open-mode: output: overlap relative: tasks-per-node: time:
    wait:
"""
_ACCEPTED: Final = """
    accel-bind: comment: constraint: cpu-bind: cpu_bind: cpus-per-gpu: disable-status exact
    exclusive:: extra-node-info: immediate:: licenses: mail-type: mail-user: mem: mem_bind:
    mem-per-cpu: mem-per-gpu: preserve-env pty:: quit-on-interrupt resv-ports:: slurmd-debug: tmp:
    unbuffered whole
"""
LONG_OPTIONS: Final = (
    *_OBEYED.split(),
    *_ACCEPTED.split(),
    *(
        option.name + option.argument
        for option in OPTIONS.values()
        if option.treatment in (Treatment.HARMLESS, Treatment.IMPLIED)
    ),
)
"""The long options, as getopt takes them."""
_REFUSED_COMMANDS: Final = ("sbatch", "salloc", "scancel")
_OPENERS: Final = {"if", "case", "for", "while", "until", "{"}
_CLOSERS: Final = {"fi", "esac", "done", "}"}


class Refusal(NamedTuple):
    """A command that would fail the job.

    Attributes:
        is_certain: False if the script may never reach it.
    """

    text: str
    is_certain: bool


def list_refusals(script: str, path: str) -> Iterator[Refusal]:
    """Yield the commands of a shell script that a job refuses, as far as its text shows them."""
    depth = 0
    is_certain = True
    command = ""
    for number, line in enumerate(script.split("\n"), 1):
        command += line.removesuffix("\\")
        if line.endswith("\\"):
            continue
        words = _split(command)
        is_reached = is_certain and not depth and not command[:1].isspace()
        for reason in _check_command(words):
            yield Refusal(f"{path}:{number}: {reason}", is_reached)
        marks = [word.rstrip(";") for word in words]
        depth += sum(word in _OPENERS or word.endswith("(){") for word in marks)
        depth = max(0, depth - sum(word in _CLOSERS for word in marks))
        # The rest may be the text of another script, or a collection of notes.
        if words and ("<<" in command or (is_reached and marks[0] in ("exit", "exec"))):
            is_certain = False
        if words == ["?"]:
            is_certain = False
        command = ""


def _split(command: str) -> list[str]:
    """Return the words of a command, or ["?"] if a quotation continues in the next line."""
    try:
        return shlex.split(command, comments=True)
    except ValueError:
        return ["?"]


def _check_command(words: list[str]) -> Iterator[str]:
    if words[:1] == ["time"]:
        words = words[1:]
    if words and words[0] in _REFUSED_COMMANDS:
        yield f"{words[0]}: is not available in a job; use trimast submit with --after"
    if words[:1] != ["srun"]:
        return
    rest = iter(words[1:])
    for word in rest:
        name, equals, _ = word.partition("=")
        if word == "--" or not re.fullmatch("-[-A-Za-z0-9_.,:]+", name):
            return
        argument = _find_argument(name)
        if argument is None:
            yield f"srun {name}: is not supported; see docs/reference/slurm.md"
        elif argument == ":" and not equals and (name.startswith("--") or len(name) == 2):
            next(rest, None)


def _find_argument(name: str) -> str | None:
    """Return the colons of an option, which may be abbreviated, or None if there is none."""
    if name in ("--version", "--help", "-V"):
        return ""
    if name.startswith("--"):
        options = sorted(LONG_OPTIONS, key=lambda option: option.rstrip(":") != name[2:])
        found = [option for option in options if option.startswith(name[2:])]
    else:
        found = [option for option in re.findall(".:*", SHORT_OPTIONS) if option[0] == name[1]]
    return ":" * found[0].count(":") if found else None
