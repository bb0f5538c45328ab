"""Blocking functions for scripts and notebooks: submit a job, wait for it, collect its output."""

import inspect
import time
import warnings
from collections.abc import Callable, Container, Iterable, Sequence
from dataclasses import dataclass, field
from html import escape
from pathlib import Path
from typing import Any, Final, Unpack

from trimast.jobs import outputs
from trimast.jobs.api import JobApi, pin_name
from trimast.jobs.connections import as_addresses, connect
from trimast.jobs.destination import Destination
from trimast.jobs.environments.build_log import append_build_log, read_build_log
from trimast.jobs.errors import (
    FailedInstances,
    JobFailed,
    NeverStarts,
    PartialResults,
    warn_about,
    warn_about_caveats,
)
from trimast.jobs.failure_causes import FailureCause, classify_failure, find_remedy
from trimast.jobs.fetched import mark_fetched, mark_if_no_files
from trimast.jobs.fields import JobFields
from trimast.jobs.keywords import description
from trimast.jobs.locations import Gaps, JobLocations, format_instances, locate
from trimast.jobs.report import describe_instances, describe_report, validate_all_attempts
from trimast.jobs.retries import retry_job
from trimast.jobs.store_locations import locate_in_store
from trimast.jobs.table import read_table
from trimast.model.jobs.items import Parameter, label_instance
from trimast.model.jobs.spec import ClientJobSpec
from trimast.model.specs import fields_of
from trimast.net.client.responses import AttemptRow, JobDetails, JobRow
from trimast.net.errors import ClusterError, NotFound

_FAILURES_NAMED: Final = 3


@dataclass(frozen=True, slots=True)
class Progress:
    """The state of a job, and the number of its instances in each state.

    Attributes:
        state: waiting, running, done, failed or cancelled.
        unreachable: Instances on agents that the masters cannot reach. They may be running.
    """

    state: str
    count: int
    done: int
    running: int
    waiting: int
    failed: int
    unreachable: int = 0
    cancelled: int = 0


@dataclass(frozen=True, slots=True)
class Calls:
    """The number of a job's calls, and how many of them have succeeded and failed so far."""

    count: int
    done: int
    failed: int


@dataclass(frozen=True, slots=True)
class Failure:
    """A failed attempt.

    Attributes:
        number: The instance number.
        exit_code: None if the task did not exit by itself.
        item, parameters: Those of its `Instance`.
    """

    number: int
    message: str
    exit_code: int | None
    agent_id: str
    item: str = ""
    parameters: dict[str, Parameter] = field(default_factory=dict, hash=False)


@dataclass(frozen=True, slots=True)
class Attempt:
    """A finished attempt to run an instance. docs/reference/results.md describes the fields.

    Attributes:
        is_deciding: Whether it is the result of its instance, which is done or has failed.
        reason: Why it ended: exited, signalled, out_of_memory, time_limit, lost, ...
        started_at_ms, ended_at_ms: In milliseconds since the Unix epoch.
        peak_memory_bytes, cpu_ms: None if the agent could not measure them.
        version: The version of the job that it ran, or None if that is not known.
        item, parameters: Those of its `Instance`.
    """

    number: int
    attempt: int
    is_deciding: bool
    reason: str
    agent_id: str
    started_at_ms: int
    ended_at_ms: int
    exit_code: int | None
    signal: int | None
    peak_memory_bytes: int | None
    cpu_ms: int | None
    message: str
    last_error_line: str
    is_stored: bool
    start_error: str | None = None
    version: int | None = None
    item: str = ""
    parameters: dict[str, Parameter] = field(default_factory=dict, hash=False)


@dataclass(frozen=True, slots=True)
class Job:
    """A submitted job. `Job("sweep")` refers to the job of that name, whoever submitted it.

    All methods may raise `NotFound`, `NoLeader`, `Denied` or another `ClusterError`.

    Attributes:
        masters: HTTP addresses, or () for the cluster that the CLI would use.
        index: Set by `submit` and `list_jobs`. If the job is forgotten and another one takes its
            name, methods raise `NotFound` instead of acting on that job.
        results: The URL of a result store, or of the directory of a user or of the job in it.
            With it, `outputs`, `files` and `fetch` read only that store, and need no cluster.
        pinned_name: Set with `index`. It means this job even after `replace` has taken its name.
    """

    name: str
    masters: tuple[str, ...] = ()
    index: int | None = field(default=None, compare=False, repr=False)
    results: str = field(default="", repr=False)
    pinned_name: str = field(default="", compare=False, repr=False)

    @property
    def reference(self) -> str:
        """The name to pass as `after` or `input_from` to mean this job, and no later one."""
        return self.pinned_name or self.name

    def wait(self, timeout: float | None = None) -> None:
        """Block until the job has finished.

        Raises:
            JobFailed: It has failed or was cancelled.
            TimeoutError: It has not finished after `timeout` seconds. It continues.
        """
        [row] = self._checked.wait([self.reference], timeout_s=timeout)
        self.check_row(row)
        if row["state"] != "done":
            raise self._explain_failure(row)
        warn_about_caveats(row)

    def _explain_failure(self, row: JobRow) -> JobFailed:
        name = row["name"]
        failed = self._client.show(name)["failures"]
        others = [
            failure for failure in failed[-_FAILURES_NAMED:] if failure["message"] != row["reason"]
        ]
        remedies = {find_remedy(failure) for failure in failed}
        build_log = read_build_log(self._client, name)

        def describe(messages: Iterable[str]) -> str:
            reason = "; ".join(filter(None, (row["reason"], *messages, *remedies)))
            reason = reason or f"{row['cancelled']} of its instances did not run to the end"
            return f"{row['state']}: {reason}\n{build_log}".rstrip()

        named = [
            f"{label_instance(name, failure['number'], failure['item'])}: {failure['message']}"
            for failure in others
        ]
        if row["failed"] > _FAILURES_NAMED:
            named.append(f"{row['failed']} instances have failed in all, see its `failures`")
        error = JobFailed(f"{name} {describe(named)}")
        error.outcome = describe(failure["message"] for failure in others)
        return error

    @property
    def state(self) -> str:
        """One of waiting, running, done, failed and cancelled. For many jobs, use `states`."""
        return self.progress.state

    @property
    def progress(self) -> Progress:
        [row] = self._client.states([self.reference])
        self.check_row(row)
        return Progress(
            state=row["state"],
            count=row["count"],
            done=row["done"],
            running=row["running"],
            waiting=row["waiting"],
            failed=row["failed"],
            unreachable=row["unreachable"],
            cancelled=row["cancelled"],
        )

    @property
    def modify_index(self) -> int:
        """A number that rises with each change of the definition, for `submit(check_index=...)`."""
        [row] = self._client.states([self.reference])
        self.check_row(row)
        return row["modify_index"]

    @property
    def calls(self) -> Calls | None:
        """The counts of the calls of a `map`, or None if the job has no `calls`."""
        counts = self._show()["job"]["calls"]
        if counts is None:
            return None
        return Calls(count=counts["count"], done=counts["done"], failed=counts["failed"])

    @property
    def failures(self) -> list[Failure]:
        """The last attempt of each failed instance, oldest first."""
        rows = self._client.list_failures(self._show())
        return [
            Failure(
                number=row["number"],
                message=row["message"],
                exit_code=row["exit_code"],
                agent_id=row["agent_id"],
                item=row.get("item", ""),
                parameters=row.get("parameters", {}),
            )
            for row in rows
        ]

    @property
    def attempts(self) -> list[Attempt]:
        """The finished attempts, by instance. `pandas.DataFrame(job.attempts)` tabulates them."""
        return _to_attempts(self._checked.attempts(self.reference))

    def _repr_html_(self) -> str:
        """Return the table that a notebook shows."""
        try:
            shown = self._show()
            row = shown["job"]
            calls = row["calls"]
            lines = [("state", ": ".join(filter(None, (row["state"], row["reason"]))))]
            lines.append(("progress", describe_instances(row)))
            if calls:
                counts = f"{calls['count']}: {calls['done']} done, {calls['failed']} failed"
                lines.append(("calls", counts))
            lines += describe_report(row, self._client.report(row["name"]))
        except ClusterError as error:
            lines = [("error", str(error))]
        cell = '<{0} style="text-align: left">{1}</{0}>'.format
        rows = (f"<tr>{cell('th', topic)}{cell('td', escape(text))}</tr>" for topic, text in lines)
        return f"<table><caption>Job {escape(self.name)}</caption>{''.join(rows)}</table>"

    def __getitem__(self, number: int) -> Instance:
        count = self.progress.count
        if not 0 <= number < count:
            raise IndexError(f"{self.name} has {count} instances, from 0 to {count - 1}")
        row = self._client.instance(self.reference, number)
        return Instance(self, number, row["item"], row.get("parameters", {}))

    def files(self, path: str, *, partial: bool = False) -> dict[int, bytes]:
        """Return a file of each instance's deciding attempt, if that has written it, by number.

            tables = {number: np.load(BytesIO(data)) for number, data in job.files("a.npy").items()}

        Args:
            partial: See `outputs`.

        Raises:
            ResultsMissing: See `outputs`.
            JobFailed: No instance has written the file.
        """
        found = self._read(path, is_partial=partial)
        if not (found or partial):
            raise JobFailed(
                f"no sandbox of {self.name} has a file {path}; on a local cluster, tasks "
                "run in your directory: let them write to $MESOS_SANDBOX, or submit them "
                "with `clean`"
            )
        return found

    def fetch(
        self,
        directory: str | Path = "",
        pattern: str = "*",
        *,
        partial: bool = False,
        overwrite: bool = False,
    ) -> list[Path]:
        """Copy the files of the deciding attempts to `directory/<number>/`; return their paths.

        Args:
            directory: The target directory; by default, the name of the job.
            pattern: A glob pattern such as `*.npy`; `*` also stands for `/`.
            partial: See `outputs`.
            overwrite: Also replace the files of other jobs, and those that you have changed.

        Raises:
            ResultsMissing: See `outputs`.
            FileExistsError: Other files would be replaced or mixed in. Nothing was copied.
        """
        found = self._locate()
        if not self.results:
            found = found.with_items(self._client)
        target = Path(directory or Path(found.job["name"]).name)
        decided = self._select_decided(found, is_partial=partial)
        with Destination(target, found.job, overwrites=overwrite, may_mix=partial) as destination:
            fetched, gaps = outputs.download(decided, pattern, destination.staging)
            self._confirm(found)
            warning = outputs.deliver(found, pattern, destination, fetched, gaps)
        self._report(found, gaps, is_partial=partial)
        if pattern == "*" and not self.results:
            mark_fetched(self._client, found, gaps)
        _warn_about_results(found, stacklevel=3)
        if warning:
            warnings.warn(warning, PartialResults, stacklevel=2)
        return [target / path for path in fetched]

    def outputs(self, file: str = "stdout", *, partial: bool = False) -> dict[int, bytes]:
        """Return the stdout or stderr of each instance's deciding attempt, by instance number.

        Numbers start at 0, also with `array="1-30"`: instance N has the Nth index or item.

        The deciding attempt is the successful one or, if the instance has failed, the last one. The
        stdout of a failed instance comes with the warning `FailedInstances`, as do its files.

        Args:
            partial: Return what can be read, and warn with `PartialResults` about the rest.

        Raises:
            ResultsMissing: An instance has not finished, or its output is lost or truncated.
        """
        return self._read(file, is_partial=partial)

    def table(self, *, partial: bool = False) -> list[dict[str, Any]]:
        """Return the rows of `trimast job results`, for `pandas.DataFrame(job.table())`.

        Each row has `number`, the parameters, `state`, `duration_s`, `version`, and the values of
        the instance's result.json. All rows have the same keys, with None for what is missing.

        Args:
            partial: Leave missing values empty, and name their instances in `PartialResults`.

        Raises:
            ResultsMissing: An instance has not finished, or its file is missing or malformed.
            ValueError: This handle reads only a store, which lacks the durations.
        """
        if self.results:
            raise ValueError(f"the table needs the cluster; use Job({self.name!r}), or `files`")
        found = self._locate()
        table, gaps = read_table(self._client, found)
        self._report(found, gaps, is_partial=partial)
        _warn_about_results(found, stacklevel=3)
        return table.list_full_rows()

    def cancel(self, reason: str = "") -> None:
        """Stop all instances, without waiting for them. This does nothing to a finished job."""
        self._checked.cancel(self.reference, reason)

    def retry(
        self,
        *,
        lost: bool = False,
        like: int | None = None,
        update: bool = False,
        memory: float | str | None = None,
        time_limit: str | None = None,
        from_attempt: int | None = None,
        fresh: bool = False,
    ) -> bool:
        """Start the failed and cancelled instances again, and return whether anything changed.

        Other code, memory or time make a new version of the job, which waiting instances get too.
        Running attempts and finished results stay.

        Args:
            lost: Also start those that are done, but whose results are gone.
            like: Start only the instances that have failed like the one with this number.
            update: Send the present files and packages, chosen as at the submission. This warns if
                none has changed. The function of a `map` cannot be updated.
            memory: The memory of each instance, in MiB or as a string such as "2G".
            time_limit: The time limit of each attempt, such as "1h30m".
            from_attempt: Resume from the checkpoint of this attempt, and delete the later ones.
            fresh: Start without a checkpoint, and delete all.

        Raises:
            ValueError: An argument is invalid, or the job was submitted from another directory.
            Conflict: The job cannot be changed, or its files are gone.
        """
        outcome = retry_job(
            self._checked,
            self.reference,
            lost=lost,
            like=like,
            update=update,
            memory=memory,
            time_limit=time_limit,
            from_attempt=from_attempt,
            fresh=fresh,
        )
        if outcome.is_same_version:
            warnings.warn(outcome.changes[0], stacklevel=2)
        if obstacles := outcome.result.get("warnings"):
            warnings.warn(f"{self.name}: {'; '.join(obstacles)}", NeverStarts, stacklevel=2)
        return outcome.result["is_changed"] or any(outcome.lost_inputs.values())

    def scale(self, count: int) -> None:
        """Change the number of instances of a service, without waiting for them."""
        warn_about(self._checked.scale(self.reference, count))

    def trigger(self) -> Job:
        """Start a run of a cron job now, and return that run."""
        run = self._checked.trigger(self.reference)
        warn_about(run)
        return Job(run["name"], self.masters, run["index"])

    def wait_for_rollout(self, timeout: float | None = None) -> None:
        """Block until all instances of a service run its newest version and are healthy.

        Raises:
            JobFailed: The service was rolled back, or an instance has failed.
            TimeoutError: The rollout is not over after `timeout` seconds. It continues.
        """
        began_s = time.monotonic()
        try:
            for shown in self._checked.follow_rollout(self.reference):
                is_late = timeout is not None and time.monotonic() - began_s > timeout
                rollout = shown["rollout"]
                if is_late and rollout is not None and rollout["state"] == "progressing":
                    message = f"the rollout of {self.name} is not over after {timeout:g} s"
                    raise TimeoutError(message)
        except JobFailed as error:
            raise JobFailed(append_build_log(self._client, self.name, str(error))) from None

    def forget(self) -> None:
        """Remove the job, which must have finished, so that its name can be used again."""
        self._checked.control(self.reference, "forget")

    def check_row(self, row: JobRow) -> None:
        """Raise NotFound if a row of the HTTP API describes a later job of this name."""
        if self.index not in (None, row["index"]):
            raise NotFound(
                f"{self.name} was forgotten, and another job has its name now; "
                f"to refer to that one: Job({self.name!r})"
            )

    def _locate(self, number: int | None = None) -> JobLocations:
        if self.results:
            found = locate_in_store(self.results, self.name, number)
        else:
            found = locate(self._client, self.reference, number)
        self.check_row(found.job)
        return found

    def _read(self, file: str, *, is_partial: bool) -> dict[int, bytes]:
        found = self._locate()
        contents, gaps = outputs.collect(self._select_decided(found, is_partial=is_partial), file)
        self._report(found, gaps, is_partial=is_partial)
        if file == "stdout" and not (gaps or self.results):
            mark_if_no_files(self._client, found)
        if file != "stderr":
            _warn_about_results(found, stacklevel=4)
        return contents

    def _select_decided(self, found: JobLocations, *, is_partial: bool) -> JobLocations:
        if not is_partial:
            found.undecided.report(found.job, is_partial=False)
        return found.in_states("done", "failed")

    def _confirm(self, found: JobLocations) -> None:
        if not self.results:  # Jobs with the same name never share a directory.
            outputs.confirm_job(self._client, found)

    def _report(self, found: JobLocations, gaps: Gaps, *, is_partial: bool) -> None:
        self._confirm(found)
        gaps.merge(found.undecided)
        gaps.report(found.job, is_partial=is_partial)

    def _show(self) -> JobDetails:
        shown = self._client.show(self.reference)
        self.check_row(shown["job"])
        return shown

    @property
    def _checked(self) -> JobApi:
        """The client, after a check that the name still refers to this job."""
        if self.index is not None:
            self.check_row(self._client.states([self.reference])[0])
        return self._client

    @property
    def _client(self) -> JobApi:
        return connect(self.masters)


@dataclass(frozen=True, slots=True)
class Instance:
    """One instance of a job, as in `job[3]`.

    Attributes:
        item: Its item or array index, its parameters as in `rate=0.1 seed=3`, or "".
        parameters: Its parameters by name.
    """

    job: Job
    number: int
    item: str = field(default="", compare=False)
    parameters: dict[str, Parameter] = field(default_factory=dict, compare=False, repr=False)

    @property
    def state(self) -> str:
        """Waiting, running, done, failed, cancelled, or a transient state.

        See docs/reference/jobs.md.
        """
        return self.job._checked.instance(self.job.name, self.number)["state"]

    def cancel(self) -> None:
        """Stop this instance, or keep it from starting. The other instances continue."""
        self.job._checked.control(self.job.name, "cancel", number=self.number)

    @property
    def attempts(self) -> list[Attempt]:
        """The finished attempts, oldest first."""
        return _to_attempts(self.job._checked.attempts(self.job.name, self.number))

    @property
    def logs(self) -> str:
        """The stdout and then the stderr of the deciding attempt, or so far of the latest one.

        If an agent has deleted part of a long output, a line says so.

        Raises:
            ResultsMissing: The output cannot be read.
        """
        found = self.job._locate(self.number)
        text = ""
        for file in ("stdout", "stderr"):
            contents, gaps = outputs.collect(found, file)
            if gaps.truncated:
                text += f"[a part of {file} is gone]\n"
            else:
                gaps.report(found.job, is_partial=False, option="")
            text += contents.get(self.number, b"").decode(errors="replace")
        return text


def _warn_about_results(found: JobLocations, stacklevel: int) -> None:
    warn_about_caveats(found.job, stacklevel)
    if failed := found.numbers_in("failed"):
        message = f"{format_instances(failed)} of {found.job['name']} failed; see its `attempts`"
        warnings.warn(message, FailedInstances, stacklevel=stacklevel)


def classify_attempt(attempt: Attempt) -> FailureCause:
    """Return the cause of an attempt's failure."""
    return classify_failure(attempt.reason, attempt.exit_code, attempt.start_error)


def _to_attempts(rows: list[AttemptRow]) -> list[Attempt]:
    """Convert the rows, and warn the user's code if some may be missing."""
    if warning := validate_all_attempts(rows):
        warnings.warn(warning, PartialResults, stacklevel=3)
    return [
        Attempt(
            number=row["number"],
            attempt=row["attempt"],
            is_deciding=row["is_deciding"],
            reason=row["reason"],
            agent_id=row["agent_id"],
            started_at_ms=row["started_at_ms"],
            ended_at_ms=row["ended_at_ms"],
            exit_code=row["exit_code"],
            signal=row["signal"],
            peak_memory_bytes=row["peak_memory_bytes"],
            cpu_ms=row["cpu_ms"],
            message=row["message"],
            last_error_line=row["last_error_line"],
            is_stored=row["is_stored"],
            start_error=row.get("start_error"),
            version=row.get("version"),
            item=row.get("item", ""),
            parameters=row.get("parameters", {}),
        )
        for row in rows
    ]


def submit(
    command: str | Sequence[str] | None = None,
    *,
    name: str = "",
    masters: str | Sequence[str] = "",
    check_index: int | None = None,
    owner: str | None = None,
    **fields: Unpack[JobFields],
) -> Job:
    """Submit a job and return as soon as the masters have stored it.

    The job continues if this process exits. To call a Python function, use `map` instead.

    Args:
        command: A string is a shell command; a list is a program and its arguments. Without one,
            an `image` runs its entrypoint.
        name: The job's name; by default, the program's name and a random suffix.
        masters: HTTP addresses; default: those that the command line would use.
        check_index: Submit only if the job still has this `modify_index`; with 0, only a new job.
        owner: The user whose job this updates, if it is not yours. Only operators may do that.
        fields: The fields of the job. `trimast.jobs.fields.JobFields` and docs/reference/jobs.md
            give the type, unit and default of each. The most common ones follow.

    Keyword Args:
        count: The number of instances. The number of each replaces `{}` in the command.
        items: One value per instance, which replaces `{}` instead; or one dict of parameters.
        grid: The values of each parameter, which replaces `{NAME}`. All combinations run.
        cpus: The cores of each instance.
        memory: The memory of each instance, in MiB or as a string such as "2G".
        retries: How often a failed instance is retried, or "always".
        time_limit: The time limit of each attempt, such as "1h30m".
        env: Environment variables.
        files: Files and directories to upload into each sandbox.
        after: The names of the jobs that must succeed first.

    Returns:
        A handle with which to wait for the job, read its output or cancel it.

    Warns:
        JobDiffers: The job lacks files of its project, or gets other packages than you have.
        NeverStarts: No agent can ever run the job.

    Raises:
        ValueError: Names the invalid field.
        Conflict: The name belongs to a finished job, to another's service, or to one that cannot be
            updated, or `check_index` does not match.
        ClusterError: The cluster cannot be reached, or refuses the job.

    Example::

        job = submit(["./simulate", "--seed", "{}"], count=100, files=["simulate"], memory="2G")
        job.wait()
        print(job.outputs()[0].decode())
    """
    described = description(command, name=name, **fields)
    submission = connect(masters).submit(described, check_index=check_index, owner=owner)
    warn_about(submission)
    return Job(
        submission["name"],
        as_addresses(masters),
        submission["index"],
        pinned_name=pin_name(submission),
    )


def expand_signature(function: Callable[..., object], reserved: Container[str] = ()) -> None:
    """Replace `**fields` by a keyword per field, for `help` and for completion in notebooks."""
    written = inspect.signature(function)
    parameters = {
        name: parameter for name, parameter in written.parameters.items() if name != "fields"
    }
    for name, spec_field in fields_of(ClientJobSpec).items():
        if name in reserved:
            continue
        default = spec_field.default
        if spec_field.doc.default_with or spec_field.nested:
            default = None
        keyword = inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=default)
        parameters.setdefault(name, keyword)
    vars(function)["__signature__"] = written.replace(parameters=list(parameters.values()))


expand_signature(submit)
