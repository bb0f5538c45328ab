"""The table of the options of `sbatch`, and of what Trimast does with each.

Scripts, the command line and all engines use this table. After a change, regenerate the guide with
`python -m trimast.slurm.guide`.
"""

from collections.abc import Iterator
from enum import Enum
from typing import Final, NamedTuple


class Treatment(Enum):
    """The way in which an option is handled. The value is its heading in the guide."""

    TRANSLATED = "Translated"
    SCRIPT = "Translated for scripts, and refused by engines"
    IMPLIED = "Accepted"
    HARMLESS = "Ignored with a warning"
    REFUSED = "Refused"


class Option(NamedTuple):
    """An option of `sbatch`.

    Attributes:
        argument: As for getopt: "" for no value, ":" for a required and "::" for an optional one.
        note: What the option becomes, or else the reason and the remedy.
        field: The job field that replaces the option if the user sets both.
        flag: An option of `trimast submit` that takes the same values.
    """

    name: str
    letter: str
    argument: str
    treatment: Treatment
    note: str
    field: str
    flag: str


class _Row(NamedTuple):
    """Options that share a note, each written as `[LETTER,]NAME[:[:]]`."""

    options: str
    note: str
    field: str = ""
    flag: str = ""


_USE_CONSTRAINT: Final = "choose agents with `--constraint ATTRIBUTE=VALUE`"
_TABLE: Final = {
    Treatment.TRANSLATED: (
        _Row("c,cpus-per-task: cpus-per-gpu: mincpus:", "`cpus`, for all tasks together", "cpus"),
        _Row("mem: mem-per-cpu: mem-per-gpu:", "`memory`; 0 is like `--exclusive`", "memory"),
        _Row(
            "G,gpus: gpus-per-node: gpus-per-task:",
            "`gpus`; a type, as in `a100:2`, becomes the constraint `gpu_type=a100`",
            "gpus",
        ),
        _Row(
            "gres:",
            "`gpu` is like `--gpus-per-node`, `shard` and `mps` are refused,"
            " and other names become `resources`",
        ),
        _Row("exclusive::", "`exclusive`, also with `=user` and `=mcs`", "exclusive"),
        _Row("tmp:", "the resource `disk`"),
        _Row(
            "n,ntasks: ntasks-per-node: tasks-per-node: ntasks-per-gpu:",
            "`ntasks`, which multiplies the resources of one task",
        ),
        _Row(
            "N,nodes:",
            "`nodes`, the smallest of a range; submitit and Hydra start a gang",
            "nodes",
        ),
        _Row("t,time:", "`time_limit`; a plain number means minutes", "time_limit"),
        _Row(
            "d,dependency:",
            "`after`, for `afterok` and `afterany` with `JOB` or `JOB_INDEX`",
            "after",
        ),
        _Row(
            "C,constraint:",
            "`constraints`: `a&b` needs both of these attributes, and alternatives need one",
            "constraints",
            "--constraint",
        ),
        _Row("b,begin:", "`begin`, in the time zone of the submitter", "begin", "--begin"),
        _Row("D,chdir:", "`cwd`", "cwd", "--cwd"),
        _Row("nice::", "`priority`, with the opposite sign and within its range", "priority"),
        _Row("no-requeue requeue", "`at_most_once`, or its absence", "retries"),
        _Row("mail-user:", "`notify`, or a warning if the cluster has no mail server", "notify"),
        _Row(
            "mail-type:", "`notify_on`, for BEGIN, END, FAIL and ALL; END by default", "notify_on"
        ),
        _Row("comment:", "the label `comment`"),
        _Row("uid:", "`user`", "user", "--user"),
    ),
    Treatment.SCRIPT: (
        _Row("a,array:", "`array`", "array", "--array"),
        _Row("J,job-name:", "the beginning of the job's name", flag="--name"),
        _Row("o,output:", "the file for stdout; `slurm-%j.out` by default", "output", "--output"),
        _Row("e,error:", "the file for stderr", "error", "--error"),
        _Row("i,input:", "the file for stdin"),
        _Row("gpu-bind:", "the default for `srun`"),
        _Row("open-mode:", "whether output files are truncated"),
        _Row("export:", "the variables to pass on; other jobs have `--env NAME[=VALUE]`"),
        _Row(
            "signal:",
            "a signal before the time limit; other jobs have `--kill-signal` and `--kill-grace`",
        ),
        _Row("W,wait", "`trimast submit --wait`", flag="--wait"),
        _Row("wrap:", "a shell command in the place of a script, on the command line"),
        _Row("ignore-pbs", "allows `#PBS` and `#BSUB` lines, which are otherwise refused"),
    ),
    Treatment.IMPLIED: (
        _Row("parsable Q,quiet v,verbose", "`trimast submit` prints only the name of the job"),
        _Row("s,oversubscribe", "jobs share machines"),
        _Row("use-min-nodes wait-all-nodes:", "a job gets its smallest number of nodes, at once"),
    ),
    Treatment.HARMLESS: (
        _Row("p,partition: prefer: reservation:", _USE_CONSTRAINT),
        _Row("A,account: q,qos: wckey:", "choose a share of the cluster with `--role`"),
        _Row("M,clusters: cluster: cluster-constraint:", "choose a cluster with `--cluster`"),
        _Row("priority:", "pass `--priority`, from -100 to 100, on the command line", "priority"),
        _Row("time-min:", "a job gets its whole time limit"),
        _Row("kill-on-invalid-dep:", "a job is cancelled if a dependency cannot succeed"),
        _Row("k,no-kill::", "a job that loses a machine starts again"),
        _Row("O,overcommit", "each task gets its own CPUs"),
        _Row(
            "hint: mem-bind: m,distribution: threads-per-core: ntasks-per-core: gres-flags:"
            " cores-per-socket: sockets-per-node: ntasks-per-socket:",
            "tasks are not bound to cores",
        ),
        _Row("contiguous spread-job switches: network:", "Trimast knows no network topology"),
        _Row("cpu-freq: gpu-freq: power: delay-boot:", "Trimast does not manage power"),
        _Row("acctg-freq: profile:", "`trimast job attempts` shows the usage"),
        _Row("get-user-env::", "use `--export`, or begin with `#!/bin/bash -l`"),
        _Row("propagate::", "tasks have the resource limits of their agent"),
    ),
    Treatment.REFUSED: (
        _Row(
            "S,core-spec: thread-spec: mcs-label:",
            "use `--exclusive` instead",
        ),
        _Row(
            "B,extra-node-info: gpus-per-socket:",
            "request tasks, CPUs and GPUs per node instead",
        ),
        _Row("w,nodelist: F,nodefile: batch:", _USE_CONSTRAINT),
        _Row("x,exclude:", "avoid agents with `--constraint ATTRIBUTE!=VALUE`"),
        _Row("deadline:", "limit the job with `--time`"),
        _Row("H,hold", "use `--after JOB`, or `trimast job hold`"),
        _Row("L,licenses:", "give agents a resource, and request it with `--gres NAME:N`"),
        _Row("bb: bbf:", "stage files with `--uri` and `--results`"),
        _Row("container:", "use `--image`"),
        _Row("export-file:", "use `--export`"),
        _Row("gid:", "a task has the groups of its user"),
        _Row("reboot", "Trimast does not reboot machines"),
        _Row("test-only h,help usage V,version", "`sbatch` would not submit the job either"),
    ),
}


def _list_options() -> Iterator[Option]:
    for treatment, rows in _TABLE.items():
        for row in rows:
            for spelling in row.options.split():
                letter, _, name = spelling.rstrip(":").rpartition(",")
                yield Option(
                    name=name,
                    letter=letter,
                    argument=":" * spelling.count(":"),
                    treatment=treatment,
                    note=row.note,
                    field=row.field,
                    flag=row.flag,
                )


OPTIONS: Final = {option.name: option for option in _list_options()}
IRREGULAR_VARIABLES: Final = {
    "SBATCH_ARRAY_INX": "array",
    "SBATCH_DEBUG": "verbose",
    "SBATCH_MEM_PER_NODE": "mem",
    "SBATCH_REQ_SWITCH": "switches",
    "SBATCH_TIMELIMIT": "time",
    "SBATCH_WAIT4SWITCH": "switches",
    "SLURM_CLUSTERS": "clusters",
    "SLURM_HINT": "hint",
}
"""The input variables of `sbatch` that are not named after their option."""


def match_options(spelling: str) -> list[Option]:
    """Return the options that `-c`, `--mem` or an abbreviation such as `--part` can mean."""
    if not spelling.startswith("--"):
        return [
            option for option in OPTIONS.values() if option.letter and option.letter == spelling[1:]
        ]
    name = spelling[2:]
    if name in OPTIONS:
        return [OPTIONS[name]]
    return [option for option in OPTIONS.values() if name and option.name.startswith(name)]
