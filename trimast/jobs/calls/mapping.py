"""Applies a function to many items on the cluster, like the built-in `map`."""

import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any

from trimast.jobs.blocking import connect
from trimast.jobs.calls.packing import START, chunks_of, pack_calls
from trimast.jobs.calls.progress import Progress
from trimast.jobs.calls.receiving import Call, Receiver
from trimast.jobs.description import new_name
from trimast.jobs.errors import ClusterError, JobFailed, warn_about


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
    masters: Sequence[str] = (),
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
    with connect(tuple(masters)) as cluster:
        slots = int(cluster.call(lambda client: client.cpus()) / cpus)
        chunks = chunks_of(items, slots, chunk)
        data = pack_calls(function, chunks, retries)
        uri = cluster.call(lambda client: client.store(data))
        job = {
            **fields,
            "name": name,
            "command": [python, "-c", START],
            "count": len(chunks),
            "cpus": cpus,
            "memory": memory,
            "retries": retries,
            "uris": [
                *fields.get("uris", ()),
                {"value": uri, "output_file": "calls", "cache": True},
            ],
        }
        warn_about(cluster.call(lambda client: client.submission(job)))
        shown = Progress(name, len(items), is_shown=progress)
        has_ended = False
        try:
            for call in Receiver(cluster, name, len(chunks)).calls():
                has_failed = isinstance(call.outcome, JobFailed)
                end = len(chunks[call.number]) if has_failed else call.place + 1
                for place in range(call.place, end):
                    shown.add(1)
                    yield call.number + place * len(chunks), call
            has_ended = True
        finally:
            shown.close()
            if not has_ended:
                with suppress(ClusterError):
                    cluster.call(lambda client: client.order(name, "cancel"))


def results(name: str, *, masters: Sequence[str] = ()) -> list[Any]:
    """Wait for an earlier `map` and return its results, even if its notebook was closed.

    This unpickles what the job wrote, which can run any code, so name only jobs that you trust.

    Args:
        name: the name of the job, as shown in its progress bar.
    """
    with connect(tuple(masters)) as cluster:
        count = cluster.call(lambda client: client.show(name)).job.count
        calls = sorted(
            Receiver(cluster, name, count).calls(), key=lambda call: (call.place, call.number)
        )
    return [call.result() for call in calls]
