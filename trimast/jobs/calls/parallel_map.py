"""Calls a function with many items on the cluster, like the built-in `map`."""

import html
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from trimast.jobs.agent_files import JobFile
from trimast.jobs.api import JobApi, has_finished
from trimast.jobs.calls.payload import START, chunks_of, pack_calls, result_of, unpack_outcomes
from trimast.jobs.calls.worker import Outcome
from trimast.jobs.connections import connect
from trimast.jobs.description import BadDescription, check_description, new_name
from trimast.jobs.errors import JobFailed, warn_about
from trimast.jobs.locations import Gaps, JobLocations, Location, locate
from trimast.jobs.outputs import collect, read_files
from trimast.model.jobs.patterns import escape_pattern
from trimast.net.errors import ClusterError, NoLeader, OutcomeUnknown

POLL_FIRST_S: Final = 0.05
POLL_MAX_S: Final = 0.5
POLL_PER_AGENT_S: Final = 0.005
"""The minimum polling interval per agent, which limits the request rate in large clusters."""
UNREACHABLE_TIMEOUT_S: Final = 600.0
"""How long the masters may be unreachable."""
AGENT_TIMEOUT_S: Final = 45.0
"""How long an agent with results may not respond. The masters usually give up on it earlier."""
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
            ResultsMissing: outcomes are lost, or on an agent that stays unreachable.
            ClusterError: the masters were unreachable for longer than UNREACHABLE_TIMEOUT_S.
        """
        poll_s = POLL_FIRST_S
        reached_s = complete_s = time.monotonic()
        while self._received:
            calls: list[Call] = []
            try:
                start = min(self._received)
                found = locate(self._cluster, self._job, start=start).only(self._received)
            except (NoLeader, OutcomeUnknown) as error:
                if time.monotonic() - reached_s > UNREACHABLE_TIMEOUT_S:
                    raise ClusterError(f"cannot read the results of {self._job}: {error}") from None
            else:
                gaps, reached_s = self._poll(found, calls), time.monotonic()
                yield from calls
                complete_s = complete_s if gaps else time.monotonic()
                if gaps.lost or not gaps.is_transient or reached_s - complete_s > AGENT_TIMEOUT_S:
                    gaps.report(found.job, is_partial=False, option="")
            if self._received:
                time.sleep(max(poll_s, POLL_PER_AGENT_S * self._agents))
                poll_s = min(POLL_MAX_S, poll_s * 1.2)

    def _poll(self, found: JobLocations, calls: list[Call]) -> Gaps:
        """Append new calls, and return the processes that are done but cannot be read."""
        listed: dict[str, set[int]] = {}
        files: list[tuple[JobFile, bytes]] = []

        def note(_location: Location, file: JobFile, _data: Iterator[bytes]) -> None:
            if file not in self._read:
                listed.setdefault(file.path, set()).add(file.number)

        def keep(_location: Location, file: JobFile, data: Iterator[bytes]) -> None:
            files.append((file, b"".join(data)))

        # A running process on an unreachable agent will be replaced.
        asked = [e for e in found.locations if e.is_decided or e.agent_state == "active"]
        self._agents = len(asked)
        problems = read_files(JobLocations(found.job, asked), f"{RESULTS}*", note, is_listing=True)
        for path, numbers in listed.items():
            problems.merge(read_files(found.only(numbers), escape_pattern(path), keep))
        for file, data in sorted(files, key=lambda each: _first_position(each[0])):
            calls += self._calls_in(file, data)
        left, reasons = found.only(self._received), problems.by_number
        gaps = Gaps(is_transient=problems.is_transient)
        for number in (n for each in left.in_states("done").locations for n in each.numbers):
            reason = reasons.get(number, "it has exited without the results of all its calls")
            gaps.add([number], reason, is_lost=number in problems.lost)
        ended = ("failed", "cancelled") if has_finished(found.job) else ("failed",)
        for number in (n for each in left.in_states(*ended).locations for n in each.numbers):
            calls.append(self._fail(found.only({number}), number))
        return gaps

    def _calls_in(self, file: JobFile, data: bytes) -> Iterator[Call]:
        number, begin = file.number, _first_position(file)
        if begin > self._received.get(number, -1):
            return  # The file before it was created while the directory was being read.
        self._read.add(file)
        # A restarted process has repeated some calls.
        for outcome in unpack_outcomes(data)[self._received[number] - begin :]:
            yield Call(number, self._received[number], outcome)
            self._received[number] += 1
        if file.path.endswith(LAST):
            del self._received[number]

    def _fail(self, found: JobLocations, number: int) -> Call:
        """Return the failure of a process that exited without the outcomes of its last calls."""
        reason = self._cluster.instance(self._job, number)["message"] or found.job["reason"]
        written = collect(found, "stderr")[0].get(number, b"")
        end = written.decode(errors="replace")[-STDERR_CHARS:].strip()
        lines = (f"{self._job}.{number}: {reason or 'it was cancelled'}", end)
        return Call(number, self._received.pop(number), JobFailed("\n".join(filter(None, lines))))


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
    memory: float | str | None = None,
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

    Raises:
        ResultsMissing: the results of some processes are lost, or cannot be reached.
    """
    cluster = connect(masters)
    [job] = cluster.wait([name])
    receiver = Receiver(cluster, job["name"], job["count"])
    calls = sorted(receiver.calls(), key=lambda call: (call.position, call.number))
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
