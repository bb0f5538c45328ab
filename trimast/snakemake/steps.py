"""Translates a step of a workflow, which Snakemake calls a job, to a Trimast job."""

import math
import os
from collections.abc import Iterable
from pathlib import Path
from shlex import join, quote
from typing import Any, Final

MEMORY_MIN_MIB: Final = 256
"""Each step runs within another Snakemake process, or two, which need memory of their own."""

# Snakemake would wait for the files by itself, but it exits with 0 if they do not appear.
_LAUNCHER: Final = """\
patience=$1 directory=$2 script=$3
fail() { echo "$1 on $(uname -n) for uid $(id -u); $2" >&2; exit 1; }
require() {
    for path; do
        until [ -e "$path" ]; do
            [ $((patience -= 1)) -ge 0 ] || fail "$path is not visible" \\
                "put it on a file system that the agents share, or raise --latency-wait"
            sleep 1
        done
    done
}
remedy="pass --trimast-user, or give that uid access to the directory"
require "$directory"
cd "$directory" && [ -w . ] && [ -w .snakemake ] ||
    fail "$directory or its .snakemake is not writable" "$remedy"
require "$script"
. "$script"
"""


def write_script(path: Path, command: str, files: Iterable[str], patience_s: int) -> list[str]:
    """Write a script that waits for the files and runs a command; return what starts the script."""
    status = Path("/proc/self/status").read_text()
    umask = status.partition("Umask:")[2].split()[0]
    script = f"umask {umask}\nrequire {join(map(str, files))}\n{command}\n"
    path.write_bytes(os.fsencode(script))
    path.parent.chmod(0o777 & ~int(umask, 8))  # The step may run with another uid.
    return ["sh", "-c", _LAUNCHER, "snakemake", str(patience_s), os.getcwd(), str(path)]


def choose_source_cache(shared: str) -> str:
    """Return the option for the main process's cache of sources, or a private one if need be."""
    choice = f'[ -w {quote(shared)} ] && echo {quote(shared)} || echo "$MESOS_SANDBOX/sources"'
    return f'--runtime-source-cache-path "$({choice})"'


def step_to_fields(step: Any, settings: Any) -> dict[str, Any]:
    """Return the fields of the job for a step or a group of steps.

    `disk_mb` is left out: steps write to the shared directory, not to their sandbox.
    """
    resources = dict(step.resources.items())

    def choose(name: str) -> Any:
        # The resources of a group are sums, which makes no sense for a priority.
        members = step.jobs if step.is_group() else [step]
        given = [member.resources.get(f"trimast_{name}") for member in members]
        order = int if name == "priority" else str
        return max((order(v) for v in given if v is not None), default=getattr(settings, name))

    def count(*names: str) -> int:
        return next((int(resources[name]) for name in names if resources.get(name)), 0)

    memory_mib = math.ceil(count("mem_mb") * 1e6 / 2**20)
    fields = {
        "cpus": step.threads,
        "memory": memory_mib and max(memory_mib, MEMORY_MIN_MIB),
        "time_limit": count("runtime") and f"{count('runtime')}m",
        "gpus": count("gpu", "gpus", "nvidia_gpu"),
        "constraints": (choose("constraints") or "").split(),
        **{name: choose(name) for name in ("role", "priority", "user")},
    }
    return {name: value for name, value in fields.items() if value}
