"""Builds the job for a script that was written for Slurm. `runtime.sh` is its part on the agent."""

import math
import os
import re
import signal
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from trimast.jobs.description import add_suffix, validate_utf8
from trimast.jobs.request import JobRequest, list_exported_variables, parse_job
from trimast.jobs.script_files import SCRIPT_POSITION, is_batch_script
from trimast.jobs.slurm.request import Layout, ListAgents, Request
from trimast.jobs.slurm.terms import (
    Precedence,
    Term,
    Untranslatable,
    read_directives,
    read_variables,
)
from trimast.model.jobs.choices import (
    BATCH_ENTRY,
    SLURM_GRACE_S,
    SLURM_IDS,
    SLURM_REQUEUE,
    SLURM_SCRIPT,
    SLURM_SIGNAL,
)
from trimast.model.jobs.variables import INHERITED_FIELD
from trimast.model.strings import validate_argument
from trimast.model.units import duration_ms
lazy from trimast.jobs.slurm.runtime import describe_resources, load_runtime
lazy from trimast.jobs.slurm.steps import list_refusals
lazy from trimast.model.jobs.arrays import parse_array
lazy from trimast.model.jobs.grid import Grid

_SIGNAL_LEAD_S: Final = 60
_REQUEUE_EXIT_CODE: Final = 199
"""Neither a shell nor a signal causes this code."""
_ECHOED_OPTIONS: Final = {
    "account": "SLURM_JOB_ACCOUNT",
    "cpus-per-gpu": "SLURM_CPUS_PER_GPU",
    "dependency": "SLURM_JOB_DEPENDENCY",
    "gpu-bind": "SLURM_GPU_BIND",
    "ntasks-per-gpu": "SLURM_NTASKS_PER_GPU",
    "partition": "SLURM_JOB_PARTITION",
    "qos": "SLURM_JOB_QOS",
}


class Script(NamedTuple):
    """A file that a job runs.

    Attributes:
        text: Its beginning, or "" if it is not a text file on this machine.
    """

    path: str
    text: str

    @property
    def is_for_sbatch(self) -> bool:
        return is_batch_script(self.path, self.text)

    @property
    def uses_slurm(self) -> bool:
        """Whether it is a shell script that relies on Slurm's variables, `srun` or `#SBATCH`."""
        if self.path.endswith(".py"):
            return False  # Its strings may contain scripts for other jobs.
        return re.search(r"(?m)\$\{?SLURM_|^[ \t]{0,80}(srun |#SBATCH)", self.text) is not None

    @property
    def can_be_copied(self) -> bool:
        """Whether the job can contain the text, so that later edits do not affect it."""
        if not self.text or validate_utf8(self.text):
            return False
        escaped = self.text.replace("{}", "{{}}")
        return validate_argument(f"{SLURM_SCRIPT}={escaped}") is None


class BatchJob:
    """A job with the semantics of `sbatch`. Raises Untranslatable.

    Args:
        terms: The options of Slurm on the command line.
        explicit: The fields that the other options set, with a `name` only if the user chose one.
        list_agents: See `Request`.

    Attributes:
        fields: The job before `wrap`.
        warnings: A line for each difference from Slurm; complete after `wrap`.
    """

    def __init__(
        self,
        script: Script,
        terms: Iterable[Term],
        explicit: Mapping[str, Any],
        *,
        is_local: bool,
        list_agents: ListAgents = list,
    ) -> None:
        self._script = script
        self._is_local = is_local
        self.warnings: list[str] = []
        directives = read_directives(script.text, script.path, self.warnings)
        variables = read_variables(os.environ, self.warnings)
        refusals = list(list_refusals(script.text, script.path)) if script.uses_slurm else []
        self.warnings += [refusal.text for refusal in refusals if not refusal.is_certain]
        errors = [refusal.text for refusal in refusals if refusal.is_certain]
        try:
            self._request = Request(
                [*directives, *variables, *terms], explicit, Layout.SCRIPT, list_agents
            )
        except Untranslatable as error:
            errors.insert(0, str(error))
        if errors:
            raise Untranslatable("\n".join(errors))
        self.warnings += self._request.warnings
        self.fields = dict(self._request.fields)
        self.waits = self._request.find("wait") is not None
        self._check_script()
        job_name = explicit.get("name") or self._request.parse("job-name", str)
        if not job_name and self._request.find("wrap"):
            job_name = "wrap"
        self._job_name: str = job_name or os.path.basename(script.path)
        self.fields.setdefault("name", add_suffix(Path(self._job_name.lstrip("-")).stem))
        indexes = self._request.parse("array", parse_array)
        if indexes and not explicit.keys() & {"count", "items"}:
            self.fields["array"] = self._request.parse("array", str)
        for name in ("output", "error"):
            if path := self._request.parse(name, str):
                self.fields[name] = path
        self._round_time_limit()
        self._export_variables()

    @property
    def job(self) -> JobRequest:
        """The job with the present `fields`."""
        return parse_job(self.fields, is_local=self._is_local)

    def add_default_output(self) -> None:
        """Write the output to the file that `sbatch` would choose, unless the job names one."""
        path = "slurm-%A_%a.out" if "array" in self.fields else "slurm-%j.out"
        self.fields.setdefault("output", path)

    def wrap(self, job: JobRequest, script_position: int | None) -> JobRequest:
        """Return a job that runs the command of `job` with Slurm's variables and commands.

        Args:
            script_position: The word of the command to replace with a copy of the script, if any.
        """
        runtime = load_runtime()
        literal = {"TRIMAST_SLURM_RUNTIME": runtime, **self._describe_job()}
        if script_position is not None:
            literal[SLURM_SCRIPT] = self._script.text
            literal[SCRIPT_POSITION] = str(script_position)
        variables = {name: job.escape(value) for name, value in literal.items()}
        variables |= describe_resources(self._request)
        variables |= describe_array(self.fields)
        variables |= self._describe_streams()
        variables |= self._request.parse("signal", self._schedule_signal) or {}
        variables |= {**job.env, SLURM_IDS: ""}
        if not self.fields.get("at_most_once"):
            variables[SLURM_REQUEUE] = str(_REQUEUE_EXIT_CODE)
        if grace := job.verbatim.get("kill_grace"):
            with suppress(ValueError):  # The parser of the job reports that.
                variables[SLURM_GRACE_S] = str(max(1, duration_ms(str(grace)) // 1000))
        verbatim = {
            key: job.verbatim[key] for key in job.verbatim if key not in ("output", "error")
        }
        used = set(re.findall(r"\$\{?(SLURM_\w+)\b(?!:?[-=+])", self._script.text))
        assigned = re.findall(r"\b(SLURM_\w+)=", runtime + self._script.text)
        unset = sorted(used.difference(assigned, variables))
        self.warnings += [f"${name}: is not set in this job" for name in unset]
        return job._replace(verbatim=verbatim, env=variables, command=[*BATCH_ENTRY, *job.words])

    def _check_script(self) -> None:
        path = self._script.path
        wrap = self._request.find("wrap")
        if wrap is not None and wrap.precedence < Precedence.COMMAND_LINE:
            raise Untranslatable(f"{wrap.origin}: cannot be combined with a script")
        if self._script.is_for_sbatch and not self._script.text:
            raise Untranslatable(
                f"{path}: is not a script on this machine, so its #SBATCH lines cannot be read"
            )
        if self._request.find("ignore-pbs"):
            return
        for number, line in enumerate(self._script.text.split("\n"), 1):
            if line.startswith(("#PBS", "#BSUB")):
                raise Untranslatable(
                    f"{path}:{number}: {line}: write it as an #SBATCH line, or pass --ignore-pbs"
                )

    def _round_time_limit(self) -> None:
        """Round the limit of a script up to whole minutes, as Slurm does."""
        term = self._request.find("time")
        if term and term.precedence < Precedence.COMMAND_LINE and "time_limit" in self.fields:
            minutes = math.ceil(duration_ms(self.fields["time_limit"]) / 60_000)
            self.fields["time_limit"] = f"{minutes}m"

    def _export_variables(self) -> None:
        fields = self.fields
        job = self.job
        inherits = job.inherits_environment
        entries = self._request.parse("export", _split_exports)
        if entries is None:
            return
        exported = {}
        for entry in entries:
            name, equals, value = entry.partition("=")
            if equals:
                exported[name] = job.escape(value)
            elif name in os.environ:
                exported[name] = job.escape(os.environ[name])
        fields["env"] = exported | fields.get("env", {})
        if "ALL" in map(str.upper, entries):
            if job.clean:
                return
            if job.can_inherit and not inherits:
                fields[INHERITED_FIELD] = list_exported_variables()
            else:
                fields["env"] = self.job.inherit_variables()
            return
        fields["clean"] = True
        if inherits and not job.stays_in_sandbox:
            fields.setdefault("cwd", os.getcwd())

    def _shares_directory(self) -> bool:
        """Return whether the job sees the current directory. Otherwise its sandbox stands in."""
        job = self.job
        return job.runs_here or (bool(job.cwd) and not job.brings_files)

    def _find_submit_directory(self) -> str:
        """Return an absolute path, "." for the start directory, or "" for the sandbox."""
        if self._shares_directory():
            return os.getcwd()
        if "cwd" in self.fields or "image" in self.fields:
            return ""
        return "."

    def _describe_job(self) -> dict[str, str]:
        variables = {"SLURM_JOB_NAME": self._job_name, "SLURM_SUBMIT_HOST": os.uname().nodename}
        variables["SLURM_SUBMIT_DIR"] = self._find_submit_directory()
        for name, variable in _ECHOED_OPTIONS.items():
            if term := self._request.find(name):
                variables[variable] = term.value
        return variables

    def _describe_streams(self) -> dict[str, str]:
        mode = self._request.parse("open-mode", _parse_open_mode)
        settings = {"OPEN_MODE": mode, "INPUT": self._request.parse("input", str)}
        can_collide = self.job.is_array and mode != "append"
        for name in ("output", "error"):
            path = self.fields.get(name, "")
            settings[name.upper()] = path
            if not can_collide or path in ("", os.devnull):
                continue
            is_shared = os.path.isabs(path) or self._shares_directory()
            if is_shared and not self._is_unique(path):
                term = self._request.find(name)
                origin = term.origin if term else f"--{name}={path}"
                raise Untranslatable(
                    f"{origin}: the instances would overwrite each other's file; put %a into the"
                    " path, or pass --open-mode=append"
                )
        return {f"TRIMAST_SLURM_{name}": value for name, value in settings.items() if value}

    def _is_unique(self, path: str) -> bool:
        """Return whether the placeholders in a path give each instance its own file."""
        if re.search(r"%[0-9]{0,9}[ajJ]|\{\}", path.replace("%%", "")):
            return True
        return bool(self.job.parameters) and _build_grid(self.fields).is_unique(path)

    def _schedule_signal(self, text: str) -> dict[str, str]:
        found = re.fullmatch(r"(?:([RB]{1,2}):)?(?:SIG)?(\w+)(?:@([0-9]{1,5}))?", text.upper())
        names = {str(number.value): number.name.removeprefix("SIG") for number in signal.Signals}
        if found is None or found[2] not in (*names, *names.values()):
            raise ValueError("is not a valid signal (examples: USR1@90, B:TERM)")
        if "time_limit" not in self.fields:
            self.warnings.append(f"--signal={text}: needs --time")
            return {}
        limit_s = duration_ms(self.fields["time_limit"]) // 1000
        lead_s = int(found[3] or _SIGNAL_LEAD_S)
        delay_s = max(1, limit_s - lead_s)
        target = "script" if "B" in (found[1] or "") else "task"
        return {
            SLURM_SIGNAL: f"{delay_s} {names.get(found[2], found[2])} {target}",
            "TRIMAST_SLURM_SIGNAL_LEAD": str(lead_s),
        }


def describe_array(fields: Mapping[str, Any]) -> dict[str, str]:
    """Return Slurm's variables for a job array. Raises ValueError if `array` is invalid."""
    job = parse_job(fields)
    if not job.is_array:
        return {}
    variables = {"SLURM_ARRAY_TASK_ID": "{}"}
    if job.parameters:
        return describe_array({"array": f"0-{_build_grid(fields).count - 1}"})
    if "items" in fields:
        return variables | {"SLURM_ARRAY_TASK_COUNT": str(len(fields["items"]))}
    indexes: list[int] | range = range(fields.get("count") or 1)
    if "array" in fields:
        indexes, _ = parse_array(fields["array"])
    step = indexes[1] - indexes[0] if len(indexes) > 1 else 1
    if indexes[0] + step * (len(indexes) - 1) != indexes[-1]:
        step = 1
    numbers = {"COUNT": len(indexes), "MIN": indexes[0], "MAX": indexes[-1], "STEP": step}
    return variables | {f"SLURM_ARRAY_TASK_{key}": str(value) for key, value in numbers.items()}


def _build_grid(fields: Mapping[str, Any]) -> Grid:
    return Grid(fields.get("items", ()), fields.get("grid", {}))


def _split_exports(text: str) -> list[str]:
    """Split the value of `--export` at the commas that are not quoted."""
    return re.findall(r"""(?:"[^"]*"|'[^']*'|[^,])+""", text)


def _parse_open_mode(text: str) -> str:
    if text not in ("append", "truncate"):
        raise ValueError("must be append or truncate")
    return text
