"""Blocking functions for scripts and notebooks: submit a job, wait for it, collect its output."""

import inspect
import reprlib
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from protos.trimast.v1 import jobs_pb2
from trimast.jobs.background_loop import call_cluster
from trimast.jobs.client import JobClient
from trimast.jobs.description import BadDescription, new_name
from trimast.jobs.errors import JobFailed, find_remedy, warn_about
from trimast.jobs.masters import parse_addresses
from trimast.jobs.outputs import (
    Outputs,
    collect_outputs,
    fetch_files,
    validate_complete,
    validate_untruncated,
)
from trimast.model.jobs.spec import ClientJobSpec
from trimast.model.specs import fields_of
from trimast.net.http_peer import HttpPeer

_Result = TypeVar("_Result")


@dataclass(frozen=True, slots=True)
class Progress:
    """The state of a job, and the number of its instances in each state.

    Attributes:
        state: waiting, running, done, failed or cancelled.
        unreachable: instances on agents that the masters cannot reach. They may be running.
    """

    state: str
    count: int
    done: int
    running: int
    waiting: int
    failed: int
    unreachable: int = 0


@dataclass(frozen=True, slots=True)
class Failure:
    """A failed attempt.

    Attributes:
        number: the instance number.
        exit_code: None if the task did not exit by itself.
    """

    number: int
    message: str
    exit_code: int | None
    agent_id: str


@dataclass(frozen=True, slots=True)
class Job:
    """A submitted job. `Job("sweep")` refers to the job of that name, whoever submitted it.

    All methods raise ClusterError if there is no such job, or the cluster is unreachable.

    Attributes:
        masters: gRPC addresses, or () for the cluster that the CLI would use.
    """

    name: str
    masters: tuple[str, ...] = ()

    def wait(self) -> None:
        """Block until the job has finished. Raises JobFailed unless it succeeded."""
        shown = self._call(lambda client: client.wait(self.name))
        if shown.job.state != "done":
            failures = [f"{row.task_id}: {row.message}" for row in shown.failures[-3:]]
            remedies = {find_remedy(row.message, row.exit_code) for row in shown.failures}
            reason = "; ".join(filter(None, (shown.job.reason, *failures, *remedies)))
            raise JobFailed(f"{shown.job.name} {shown.job.state}: {reason}")

    @property
    def progress(self) -> Progress:
        row = self._show().job
        return Progress(
            row.state, row.count, row.done, row.running, row.waiting, row.failed, row.unreachable
        )

    @property
    def failures(self) -> list[Failure]:
        """The most recent failures, oldest first."""
        return [
            Failure(
                row.number,
                row.message,
                row.exit_code if row.HasField("exit_code") else None,
                row.agent_id,
            )
            for row in self._show().failures
        ]

    def __getitem__(self, number: int) -> "Instance":
        count = self.progress.count
        if not 0 <= number < count:
            raise IndexError(f"{self.name} has {count} instances, from 0 to {count - 1}")
        return Instance(self, number)

    def files(self, path: str) -> dict[int, bytes]:
        """Return the contents of a sandbox file, by the number of each instance that wrote it.

            tables = {number: np.load(BytesIO(data)) for number, data in job.files("a.npy").items()}

        Raises:
            JobFailed: no instance has written it, or an agent does not respond.
        """
        found = self._read_complete(path)
        if not found:
            raise JobFailed(
                f"no sandbox of {self.name} has a file {path}; on a local cluster, tasks "
                "run in your directory: let them write to $MESOS_SANDBOX, or submit them "
                "with `clean`"
            )
        return found

    def fetch(self, directory: str | Path = "", pattern: str = "*") -> list[Path]:
        """Copy files from the sandboxes to `directory/<number>/`, and return their paths.

        Args:
            directory: The target directory; by default, the name of the job.
            pattern: such as `*.npy`; `*` also stands for `/`.

        Raises:
            JobFailed: an agent does not respond.
        """
        row = self._show().job
        return fetch_files(self._agents(), row, pattern, Path(directory or row.name))

    def outputs(self, file: str = "stdout") -> dict[int, bytes]:
        """Return the stdout or stderr of each instance, by instance number.

        Raises:
            JobFailed: an agent does not respond, or has deleted sandboxes or part of a very long
                output to free disk space.
        """
        return self._read_complete(file)

    def cancel(self) -> None:
        self._call(lambda client: client.order(self.name, "cancel"))

    def _read_complete(self, file: str) -> dict[int, bytes]:
        row = self._show().job
        found = collect_outputs(self._agents(), row, file)
        if error := validate_complete(found, row.done):
            raise JobFailed(error)
        if error := validate_untruncated(self.name, found.dropped):
            raise JobFailed(error)
        return found.by_number

    def _agents(self) -> list[HttpPeer]:
        return self._call(lambda client: client.agents())

    def _show(self) -> jobs_pb2.ShowJobReply:
        return self._call(lambda client: client.show(self.name))

    def _call(self, request: Callable[[JobClient], Awaitable[_Result]]) -> _Result:
        return call_cluster(self.masters, request)


@dataclass(frozen=True, slots=True)
class Instance:
    """One instance of a job, as in `job[3]`."""

    job: Job
    number: int

    @property
    def logs(self) -> str:
        """The output of the latest attempt so far: first stdout, then stderr.

        If an agent has deleted part of the output, a line says so.
        """
        shown = self.job._call(lambda client: client.show(self.job.name, self.number))
        agents = self.job._call(lambda client: client.agents_of(shown))
        return "".join(
            self._log(collect_outputs(agents, shown.job, file, {self.number}), file)
            for file in ("stdout", "stderr")
        )

    def _log(self, found: Outputs, file: str) -> str:
        text = found.by_number.get(self.number, b"").decode(errors="replace")
        dropped = found.dropped.get(self.number)
        return f"[{dropped:,} bytes of {file} are gone]\n{text}" if dropped else text


def submit(
    command: str | Sequence[str],
    *,
    name: str = "",
    masters: str | Sequence[str] = "",
    **fields: Any,
) -> Job:
    """Submit a job without waiting. Warns with NeverStarts if no agent can ever run it.

    Args:
        command: a string is a shell command; a list is a program and its arguments.
        name: The job's name; by default, the program's name and a random suffix.
        masters: gRPC addresses; default: those that the command line would use.
        fields: as in docs/jobs.md: `count`, `cpus`, `memory`, `retries`, `items`, ...

    Raises:
        ValueError: names the invalid field.
        ClusterError: the cluster cannot be reached, or refuses the job.
    """
    if isinstance(masters, str):
        masters = parse_addresses(masters, "masters") if masters else ()
    described = description(command, name=name, **fields)
    warn_about(call_cluster(tuple(masters), lambda client: client.submission(described)))
    return Job(described["name"], tuple(masters))


def _derive_signature() -> inspect.Signature:
    """Return the signature of `submit` with a keyword per field, for `help` and for completion."""
    written = inspect.signature(submit)
    parameters = {name: each for name, each in written.parameters.items() if name != "fields"}
    for name, field in fields_of(ClientJobSpec).items():
        default = None if field.doc.default_with or field.nested else field.default
        keyword = inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=default)
        parameters.setdefault(name, keyword)
    return written.replace(parameters=list(parameters.values()))


submit.__signature__ = _derive_signature()  # type: ignore[attr-defined]


def description(
    command: str | Sequence[str], *, name: str = "", **fields: Any
) -> Mapping[str, Any]:
    """Return the fields of a job, generating a name if there is none."""
    what = list(command) if _is_collection(command) else command
    name = name or new_name(what)
    if fields.get("items") is not None:
        fields["items"] = _list_items(fields["items"])
    return {"name": name, "command": what, **fields}


def _list_items(items: Any) -> list[Any]:
    if not _is_collection(items):
        raise BadDescription(
            f"items: must be a list with one value per instance, not {reprlib.repr(items)}"
        )
    listed = [_to_builtin(item) for item in items]
    if not listed:
        raise BadDescription("items: is empty, so there is nothing to do; pass at least one item")
    return listed


def _is_collection(value: Any) -> bool:
    return isinstance(value, Iterable) and not isinstance(value, str | bytes)


def _to_builtin(item: Any) -> Any:
    """Convert numpy and pandas scalars, which JSON cannot encode, to Python values."""
    return item.item() if hasattr(item, "item") else item
