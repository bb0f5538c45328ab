"""Calls a function with many items on the cluster, like the built-in `map`."""

import html
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from trimast.jobs.api import JobApi, has_finished
from trimast.jobs.calls.payload import START, chunks_of, pack_calls, result_of, unpack_outcomes
from trimast.jobs.calls.worker import Outcome
from trimast.jobs.connections import connect
from trimast.jobs.description import BadDescription, check_description, new_name
from trimast.jobs.errors import JobFailed, warn_about
from trimast.jobs.outputs import JobFile, JobRow, collect_outputs, list_files, read_files
from trimast.net.errors import ClusterError, NoLeader, OutcomeUnknown

POLL_FIRST_S: Final = 0.05
POLL_MAX_S: Final = 0.5
POLL_PER_AGENT_S: Final = 0.005
"""The minimum polling interval per agent, which limits the request rate in large clusters."""
UNREACHABLE_TIMEOUT_S: Final = 600.0
"""How long the cluster, or an agent with outcomes, may be unreachable."""
STDERR_CHARS: Final = 2_000
RESULTS: Final = "results."
LAST: Final = ".last"


@dataclass(frozen=True, slots=True)
class Call:
    """A finished call.

    Attributes:
        number: the number of its process.
        position: its position among the calls of that process.
        outcome: the outcome or, if the process failed, the error of this and all later calls.
    """

    number: int
    position: int
    outcome: Outcome | JobFailed

    def result(self) -> Any:
        """Return the result, or raise the call's exception or JobFailed."""
        if isinstance(self.outcome, JobFailed):
            raise self.outcome
        return result_of(self.outcome)


class Receiver:
    """Polls the agents for the outcomes of a job's calls.

    Args:
        count: the number of processes.
    """

    def __init__(self, cluster: JobApi, job: str, count: int) -> None:
        self._cluster = cluster
        self._job = job
        self._received = dict.fromkeys(range(count), 0)
        self._read: set[JobFile] = set()
        self._agents = 0

    def calls(self) -> Iterator[Call]:
        """Yield each call as soon as it has finished, until all processes have exited.

        Raises:
            ClusterError: results were unreachable for longer than UNREACHABLE_TIMEOUT_S.
        """
        poll_s, reached_s = POLL_FIRST_S, time.monotonic()
        while self._received:
            found: list[Call] = []
            try:
                problem = self._poll(found)
            except (NoLeader, OutcomeUnknown, ConnectionError) as error:
                problem = str(error)
            yield from found
            if problem is None:
                reached_s = time.monotonic()
            elif time.monotonic() - reached_s > UNREACHABLE_TIMEOUT_S:
                raise ClusterError(f"the results of {self._job} cannot be read: {problem}")
            if self._received:
                time.sleep(max(poll_s, POLL_PER_AGENT_S * self._agents))
                poll_s = min(POLL_MAX_S, poll_s * 1.2)

    def _poll(self, found: list[Call]) -> str | None:
        """Append new calls to `found`. Return an error if some cannot be read, or else None."""
        # Read the job's state first: if it has finished, all outcomes have been written.
        shown = self._cluster.show(self._job)
        agents = self._cluster.agents()
        self._agents = len(agents)
        listing = list_files(agents, shown["job"], f"{RESULTS}*")
        new = [file for file in listing.files if file.number in self._received]
        new = sorted((file for file in new if file not in self._read), key=_first_position)
        for file, data in read_files(new, shown["job"]):
            found += self._calls_in(file, b"".join(data))
            self._read.add(file)
        for row in shown["failures"]:
            if row["number"] in self._received:
                self._fail(shown["job"], row["number"], row["message"], found)
        if not has_finished(shown["job"]):
            return None
        unreachable = self._cluster.agents(unreachable=True)
        if self._received and (listing.missing or unreachable):
            return str(listing.missing or [agent.address for agent in unreachable])
        for number in list(self._received):
            self._fail(
                shown["job"], number, shown["job"]["reason"] or "its results are gone", found
            )
        return None

    def _calls_in(self, file: JobFile, data: bytes) -> Iterator[Call]:
        number, begin = file.number, _first_position(file)
        # A restarted process has repeated some calls.
        for outcome in unpack_outcomes(data)[self._received[number] - begin :]:
            yield Call(number, self._received[number], outcome)
            self._received[number] += 1
        if file.path.endswith(LAST):
            del self._received[number]

    def _fail(self, job: JobRow, number: int, reason: str, found: list[Call]) -> None:
        """Record the failure of a process that exited without the outcomes of its last calls."""
        shown = self._cluster.show(self._job, number)
        agents = self._cluster.agents_of(shown)
        written = collect_outputs(agents, job, "stderr", {number}).by_number.get(number, b"")
        end = written.decode(errors="replace")[-STDERR_CHARS:].strip()
        error = JobFailed("\n".join(filter(None, (f"{self._job}.{number}: {reason}", end))))
        found.append(Call(number, self._received.pop(number), error))


def _first_position(file: JobFile) -> int:
    return int(file.path.removeprefix(RESULTS).removesuffix(LAST))


def map(  # noqa: A001 - It does what the built-in one does.
    function: Callable[[Any], Any],
    items: Iterable[Any],
    *,
    return_exceptions: bool = False,
    **options: Any,
) -> list[Any]:
    """Call `function(item)` for each item on the cluster, and return the results in their order.

        energies = trimast.jobs.map(simulate, np.linspace(0, 1, 300))

    The function may be defined in a notebook. What it prints is in the output of the job. The
    results are unpickled here, which runs code that the agents send: use only clusters whose agents
    you trust.

    Args:
        return_exceptions: return exceptions among the results, instead of raising the first one.
        options: see `completed`: `cpus`, `memory`, `retries`, `progress`, ...

    Raises:
        Exception: what a call has raised; its cause is the traceback on the agent.
        JobFailed: a process exited without a result, for example because it ran out of memory.
    """
    items = list(items)
    results: list[Any] = [None] * len(items)
    for index, call in completed(function, items, **options):
        results[index] = _result(call, return_exceptions)
    return results


def as_completed(
    function: Callable[[Any], Any],
    items: Iterable[Any],
    *,
    return_exceptions: bool = False,
    **options: Any,
) -> Iterator[tuple[Any, Any]]:
    """Like `map`, but yield each item with its result as soon as it is available."""
    items = list(items)
    for index, call in completed(function, items, **options):
        yield items[index], _result(call, return_exceptions)


def _result(call: Call, return_exceptions: bool) -> Any:
    try:
        return call.result()
    except Exception as error:
        if return_exceptions:
            return error
        raise


def completed(
    function: Callable[[Any], Any],
    items: Sequence[Any],
    *,
    cpus: float = 1,
    memory: float | str = 512,
    retries: int = 0,
    chunk: int | None = None,
    progress: bool = True,
    python: str = sys.executable,
    name: str = "",
    masters: str | Sequence[str] = (),
    **fields: Any,
) -> Iterator[tuple[int, Call]]:
    """Submit a job, and yield each item's index with its call, in order of completion.

    If the generator is interrupted or closed, the job is cancelled.

    Args:
        cpus, memory: the resources of each process.
        retries: how often a call is retried after an exception or a process crash.
        chunk: the number of items per process; by default, chosen to keep all CPUs busy.
        progress: show a progress bar in terminals and notebooks.
        python: the interpreter on the agents. It needs cloudpickle and the function's packages.
        name: the name of the job.
        fields: other job fields, as in docs/jobs.md.
    """
    if not items:
        return
    name = name or new_name([getattr(function, "__name__", type(function).__name__)])
    command = [python, "-c", START]
    check_description({**fields, "name": name, "command": command})
    if not isinstance(cpus, int | float) or not cpus > 0:
        raise BadDescription(f"cpus: must be a positive number, not {cpus!r}")
    cluster = connect(masters)
    slots = int(cluster.cpus() / cpus)
    chunks = chunks_of(items, slots, chunk)
    data = pack_calls(function, chunks, retries)
    uri = cluster.api.upload(data)
    job = {
        **fields,
        "name": name,
        "command": command,
        "count": len(chunks),
        "cpus": cpus,
        "memory": memory,
        "retries": retries,
        "uris": [
            *(fields.get("uris") or ()),
            {"value": uri, "output_file": "calls", "cache": True},
        ],
    }
    warn_about(cluster.submit(job))
    shown = Progress(name, len(items), is_shown=progress)
    has_ended = False
    try:
        for call in Receiver(cluster, name, len(chunks)).calls():
            has_failed = isinstance(call.outcome, JobFailed)
            end = len(chunks[call.number]) if has_failed else call.position + 1
            for position in range(call.position, end):
                shown.add(1)
                yield call.number + position * len(chunks), call
        has_ended = True
    finally:
        shown.close()
        if not has_ended:
            with suppress(ClusterError):
                cluster.cancel(name)


def results(name: str, *, masters: str | Sequence[str] = ()) -> list[Any]:
    """Wait for an earlier `map` and return its results, even if its notebook was closed.

    This unpickles what the job wrote, which can run any code, so name only jobs that you trust.

    Args:
        name: the name of the job, as shown in its progress bar.
    """
    cluster = connect(masters)
    count = cluster.show(name)["job"]["count"]
    calls = sorted(
        Receiver(cluster, name, count).calls(), key=lambda call: (call.position, call.number)
    )
    return [call.result() for call in calls]


class Progress:
    """A progress bar, which is shown only in a terminal or a notebook.

    Args:
        name: the name of the job.
        total: the number of calls.
        is_shown: False disables the bar.
    """

    def __init__(self, name: str, total: int, *, is_shown: bool) -> None:
        self._name = name
        self._total = total
        self._done = 0
        self._cell: Any = None
        self._bar: Any = None
        if is_shown and _is_notebook():
            display: Any = sys.modules["IPython"].display.display
            self._cell = display(self._render(), raw=True, display_id=True)
        elif is_shown and sys.stderr.isatty():
            from rich.console import Console
            from rich.progress import BarColumn, MofNCompleteColumn, TextColumn, TimeElapsedColumn
            from rich.progress import Progress as Bar

            text = TextColumn("{task.description}")
            columns = text, BarColumn(), MofNCompleteColumn(), TimeElapsedColumn()
            self._bar = Bar(*columns, console=Console(stderr=True))
            self._bar.add_task(name, total=total)
            self._bar.start()

    def add(self, calls: int) -> None:
        self._done += calls
        if self._cell is not None:
            self._cell.update(self._render(), raw=True)
        if self._bar is not None:
            self._bar.advance(self._bar.task_ids[0], calls)

    def close(self) -> None:
        if self._bar is not None:
            self._bar.stop()

    def _render(self) -> dict[str, str]:
        text = f"{self._name}: {self._done} of {self._total}"
        bar = f'<progress max="{self._total}" value="{self._done}"></progress>'
        return {"text/plain": text, "text/html": f"{bar} {html.escape(text)}"}


def _is_notebook() -> bool:
    """Return whether this process is a notebook kernel, without importing IPython."""
    ipython = sys.modules.get("IPython")
    shell = None if ipython is None else ipython.get_ipython()
    return shell is not None and hasattr(shell, "kernel")
