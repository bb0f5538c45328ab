"""Calls a function with many items on the cluster, like the built-in `map`."""

import math
import os
import reprlib
import sys
import time
from collections.abc import Callable, Container, Generator, Iterable, Iterator, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Any, Final, Unpack

from trimast.jobs.api import JobApi
from trimast.jobs.calls.payload import pack_calls, result_of
from trimast.jobs.calls.progress_bar import ProgressBar
from trimast.jobs.calls.receiver import OutcomesRejected, Receiver
from trimast.jobs.calls.worker import COUNTS, INSIDE_CALL, RESULTS, RETURNED, Outcome, has_outcomes
from trimast.jobs.calls.worker_count import SIZE_FIELDS, choose_worker_count
from trimast.jobs.connections import as_addresses, connect
from trimast.jobs.description import (
    NONE,
    RESERVED_BY_MAP,
    BadDescription,
    add_suffix,
    check_description,
)
from trimast.jobs.engines.archive import ARCHIVE, START
from trimast.jobs.environments.workers import WorkerSetup, prepare_workers
from trimast.jobs.errors import CallFailed, warn_about
from trimast.jobs.fetched import mark_if_no_files
from trimast.jobs.fields import MapFields
from trimast.jobs.job import Job, expand_signature
from trimast.jobs.locations import locate
from trimast.model.jobs.choices import BUILD_FAILED, CALLERS_MAX
from trimast.model.jobs.formats import parse_duration
from trimast.model.jobs.spec import JobSpec
from trimast.model.specs import load_spec
from trimast.net.client.uploads import RENEW_AFTER_S
from trimast.net.errors import ClusterError

RETURNS_EXCEPTIONS: Final = "trimast.return_exceptions"
"""The label from which `results` learns how `map` was called."""
ONE_WAVE: Final = "trimast.one_wave"
"""The label of a map whose instances all run at once."""
WAVES: Final = 4
"""The number of ranges into which other maps divide their items. Earlier results depend on it."""
FINISH_TIMEOUT_S: Final = 30.0
EXIT_TIMEOUT_S: Final = 1.0


def map(  # noqa: A001 - It does what the built-in one does.
    function: Callable[[Any], Any],
    items: Iterable[Any],
    *,
    return_exceptions: bool = False,
    cpus: float = 1,
    retries: int = 0,
    chunk: int | None = None,
    progress: bool = True,
    python: str | None = None,
    name: str = "",
    masters: str | Sequence[str] = (),
    **fields: Unpack[MapFields],
) -> list[Any]:
    """Call `function(item)` for each item on the cluster, and return the results in their order.

        energies = trimast.jobs.map(simulate, np.linspace(0, 1, 300))

    The function may be defined in a notebook. The results are unpickled here, which runs code that
    the agents send: use only clusters whose agents you trust. Inside a call, `map` makes its calls
    in the same process, because the outer calls may hold all CPUs.

    Args:
        function: Takes one item. It is pickled, as are the items and the results.
        items: The argument of each call. All items are read before the first call.
        return_exceptions: Return exceptions as results, instead of raising the first one.
        cpus: The cores of each call.
        retries: How often a call is repeated after an exception, a crash or the time limit.
        chunk: The most items per instance; by default, an equal share for each worker.
        progress: Show a progress bar, or without a terminal the name of the job.
        python: An interpreter on the agents, to use instead of building an environment. It needs
            cloudpickle and the function's packages.
        name: The job's name; by default, the function's name and a random suffix.
        masters: HTTP addresses; default: those that the command line would use.
        fields: Further fields of the job, which `trimast.jobs.fields.MapFields` lists.

    Keyword Args:
        memory: The memory of each call, in MiB or as a string such as "2G".
        time_limit: The time limit of each call, such as "90s".
        project: The directory to send, or "none"; by default, the project of the main script.
        requirements: The packages of the calls; by default, those of the script, of its project's
            lock file, or of this interpreter.

    Returns:
        One result per item. To get results while other calls still run, use `as_completed`.

    Raises:
        ValueError: Names the invalid field.
        ClusterError: The cluster cannot be reached, or refuses the job.
        Exception: What a call has raised. A note names the item; the cause is the traceback.
        CallFailed: A call has crashed, or was killed for its memory or its time limit. Or the
            environment cannot be built.
    """
    items = list(items)
    name = name or _name_after(function)
    found: list[Any] = [None] * len(items)
    calls = _call_all(
        function,
        items,
        return_exceptions=return_exceptions,
        cpus=cpus,
        retries=retries,
        chunk=chunk,
        progress=progress,
        python=python,
        name=name,
        masters=masters,
        **fields,
    )
    try:
        with closing(calls):
            for index, result in calls:
                found[index] = result
    except OutcomesRejected:
        return results(name, return_exceptions=return_exceptions, masters=masters)
    return found


def _name_after(function: Callable[[Any], Any]) -> str:
    return add_suffix(getattr(function, "__name__", type(function).__name__))


def as_completed(
    function: Callable[[Any], Any],
    items: Iterable[Any],
    *,
    return_exceptions: bool = False,
    cpus: float = 1,
    retries: int = 0,
    chunk: int | None = None,
    progress: bool = True,
    python: str | None = None,
    name: str = "",
    masters: str | Sequence[str] = (),
    **fields: Unpack[MapFields],
) -> Iterator[tuple[Any, Any]]:
    """Like `map`, but yield each item with its result as soon as that is known.

    If the iterator is closed or interrupted, the job is cancelled.

    The arguments and errors are those of `map`. The job is submitted when the iteration begins.
    It ends with `ResultsMissing` if an attempt whose results it has yielded met a full disk.

    Example::

        for seed, energy in trimast.jobs.as_completed(simulate, range(300), memory="2G"):
            print(seed, energy)
    """
    items = list(items)
    calls = _call_all(
        function,
        items,
        return_exceptions=return_exceptions,
        cpus=cpus,
        retries=retries,
        chunk=chunk,
        progress=progress,
        python=python,
        name=name,
        masters=masters,
        **fields,
    )
    with closing(calls):
        for index, result in calls:
            yield items[index], result


expand_signature(map, RESERVED_BY_MAP)
expand_signature(as_completed, RESERVED_BY_MAP)


def _call_all(
    function: Callable[[Any], Any],
    items: Sequence[Any],
    *,
    return_exceptions: bool,
    progress: bool,
    name: str,
    **options: Any,
) -> Generator[tuple[int, Any]]:
    """Yield the index of each item with its result, in order of completion."""
    if not items or os.environ.get(INSIDE_CALL):
        yield from _call_here(function, items, return_exceptions=return_exceptions)
        return
    name = name or _name_after(function)
    if return_exceptions:
        options["labels"] = {**(options.get("labels") or {}), RETURNS_EXCEPTIONS: "true"}
    job, receiver = _submit(function, items, name=name, **options)
    cluster = connect(job.masters)
    bar = ProgressBar(name, len(items), is_shown=progress)
    left = len(items)
    with_output = 0
    reason = "its map was interrupted"
    has_failed = False
    is_delivered = False
    try:
        for outcomes in receiver.batches():
            if receiver.build_error:  # No call has caused this, so it is never a result.
                reason = BUILD_FAILED
                raise CallFailed(f"{name}: {receiver.build_error}")
            bar.add(len(outcomes))
            left -= len(outcomes)
            with_output += sum(1 for _, _, _, _, has_output in outcomes if has_output)
            if not left:  # The caller may never resume the iterator after the last result.
                receiver.confirm()
                receiver.check_accepted()
                receiver.warn_about_outcomes(stacklevel=3)
            for outcome in outcomes:
                index = outcome[0]
                call = f"item {index} of {name}"
                if outcome[1] != RETURNED:
                    has_failed = True
                    call = f"item {index} ({reprlib.repr(items[index])}) of {name}"
                    if not return_exceptions:
                        reason = f"item {index} has failed"  # Other users can read this.
                yield index, _unpack(outcome, call, name, return_exceptions)
        is_delivered = True
    except GeneratorExit:
        if left:
            receiver.confirm()
            receiver.warn_about_outcomes(stacklevel=4)  # `closing` adds a frame.
        raise
    finally:
        if left:
            with suppress(ClusterError):
                job.cancel(reason)
        else:
            # The caller may retry at once, which needs the failure to be recorded. Or it may start
            # another map, which counts the free CPUs.
            timeout_s = FINISH_TIMEOUT_S if has_failed else EXIT_TIMEOUT_S
            with suppress(ClusterError, TimeoutError):
                cluster.wait([job.name], timeout_s=timeout_s)
                if is_delivered:
                    mark_if_no_files(cluster, locate(cluster, job.name), _is_file_of_map)
        bar.close()
        if progress and with_output:
            note = f"{with_output} of the calls wrote output; see: trimast logs [--stderr] {name}"
            print(f"trimast: {note}", file=sys.stderr)  # noqa: T201


def _is_file_of_map(path: str) -> bool:
    return path == COUNTS or has_outcomes(path)


def _submit(
    function: Callable[[Any], Any],
    items: Sequence[Any],
    *,
    cpus: float,
    retries: int,
    time_limit: str | None = None,
    chunk: int | None,
    python: str | None,
    masters: str | Sequence[str],
    **fields: Any,
) -> tuple[Job, Receiver]:
    """Return the submitted job, and the receiver of its outcomes."""
    if reserved := [field for field in RESERVED_BY_MAP if field in fields]:
        raise BadDescription(f"{reserved[0]}: cannot be set for `map`; use `submit`")
    if not isinstance(cpus, int | float) or not cpus > 0:
        raise BadDescription(f"cpus: must be a positive number, not {cpus!r}")
    if not isinstance(retries, int):
        raise BadDescription(f"retries: must be a number, not {retries!r}")
    fewest = math.ceil(len(items) / CALLERS_MAX)
    if chunk is not None and not (isinstance(chunk, int) and chunk >= fewest):
        raise BadDescription(f"chunk: must be a whole number of at least {fewest}, not {chunk!r}")
    fields |= {"cpus": cpus, "oom_policy": "continue"}
    check_description({**fields, "command": START})
    size = {name: fields[name] for name in SIZE_FIELDS if fields.get(name) is not None}
    spec = load_spec(
        JobSpec, {"command": START, "retries": retries, "time_limit": time_limit, **size}
    )
    cluster = connect(masters)
    if chunk is None:
        count = min(len(items), choose_worker_count(spec, cluster.list_agents()))
        fields["labels"] = {**(fields.get("labels") or {}), ONE_WAVE: "true"}
    else:
        count = math.ceil(len(items) / chunk)
    waves = _count_waves(fields.get("labels") or {})
    time_limit_s: float | None = None
    if time_limit is not None:
        time_limit_s = parse_duration(time_limit) / 1000
    fields |= {"count": count, "calls": len(items)}
    pack = partial(
        pack_calls,
        function,
        items,
        count,
        waves=waves,
        retries=retries,
        time_limit_s=time_limit_s,
        sends_code=fields.get("project") != NONE,
    )
    body = _upload(cluster, fields, python, pack)
    if isinstance(body.get("outputs"), list) and body["outputs"]:
        # Outcomes are at the top of the sandbox, wherever the worker starts.
        body["outputs"] = [*body["outputs"], f"{RESULTS}*"]
    submission = cluster.submit(body)
    warn_about(submission)
    job = Job(submission["name"], as_addresses(masters), submission["index"])
    return job, Receiver(cluster, job, len(items), count, waves)


def _upload(
    cluster: JobApi,
    fields: dict[str, Any],
    python: str | None,
    pack: Callable[[WorkerSetup], bytes],
) -> dict[str, Any]:
    """Upload the project, the environment and the calls, and return the complete job."""
    prepare = partial(prepare_workers, cluster, fields, python=python, needs=["cloudpickle"])
    setup = prepare()
    prepared_s = time.monotonic()
    archive = {"value": cluster.api.upload(pack(setup)), "output_file": ARCHIVE, "cache": True}
    if time.monotonic() - prepared_s > RENEW_AFTER_S:
        setup = prepare()
    uris = [*(setup.fields.get("uris") or ()), archive]
    return {**setup.fields, "command": [*setup.python, "-c", START], "uris": uris}


def _count_waves(labels: Container[str]) -> int:
    if ONE_WAVE in labels:
        return 1
    return WAVES


def _call_here(
    function: Callable[[Any], Any], items: Sequence[Any], *, return_exceptions: bool
) -> Iterator[tuple[int, Any]]:
    for index, item in enumerate(items):
        try:
            result = function(item)
        except Exception as error:
            if not return_exceptions:
                raise
            result = error
        yield index, result


def _unpack(outcome: Outcome, call: str, job_name: str, return_exceptions: bool) -> Any:
    try:
        return result_of(outcome, call)
    except Exception as error:
        # An instance runs many calls, so the index of an item does not select an instance.
        command = f"trimast logs [--stderr] {job_name}"
        with suppress(AttributeError):  # The exception may be a frozen dataclass.
            error.add_note(f"Any output of the call is marked [{outcome[0]}] in: {command}")
        if return_exceptions:
            return error
        raise


def results(
    name: str, *, return_exceptions: bool | None = None, masters: str | Sequence[str] = ()
) -> list[Any]:
    """Wait for an earlier `map`, and return or raise what it would have.

    This unpickles what the job wrote, which can run any code, so name only jobs that you trust.

    Args:
        name: The name of the job, as shown in its progress bar.
        return_exceptions: By default, as in the call of `map`.

    Raises:
        ResultsMissing: The results of some instances are lost, or cannot be reached.
        ValueError: The job was not submitted by `map`.
    """
    cluster = connect(masters)
    shown = cluster.show(name)
    row = shown["job"]
    if row["calls"] is None:
        raise ValueError(f"{row['name']} is not a map; use Job({row['name']!r}).outputs()")
    if return_exceptions is None:
        return_exceptions = RETURNS_EXCEPTIONS in shown["labels"]
    job = Job(row["name"], as_addresses(masters), row["index"])
    cluster.wait([job.name])  # Until then, a retried instance still has its earlier outcomes.
    waves = _count_waves(shown["labels"])
    receiver = Receiver(cluster, job, row["calls"]["count"], row["count"], waves)
    outcomes = [outcome for batch in receiver.batches() for outcome in batch]
    receiver.confirm()
    receiver.check_accepted()
    receiver.warn_about_outcomes(stacklevel=2)
    found: list[Any] = [None] * len(outcomes)
    # Cancelled calls come last, so that the failure for which `map` cancelled them is raised.
    outcomes.sort(key=lambda outcome: (outcome[0] in receiver.cancelled, outcome[0]))
    for outcome in outcomes:
        index = outcome[0]
        found[index] = _unpack(outcome, f"item {index} of {job.name}", job.name, return_exceptions)
    return found
