"""Packs a function and its items for the agents, and unpacks the outcomes of the calls."""

import linecache
import os
import pickle
import re
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import cloudpickle

from trimast.jobs.calls import worker
from trimast.jobs.calls.worker import CRASHED, RETURNED, Outcome, indexes_of, summarize
from trimast.jobs.engines.archive import pack_worker
from trimast.jobs.engines.snapshot import snapshot_modules
from trimast.jobs.environments.workers import WorkerSetup
from trimast.jobs.errors import CallFailed

ARCHIVE_BYTES_MAX: Final = 64 << 20
"""The archive is built in memory, and every instance gets the items of all others."""
SLACK_BYTES: Final = 64 * 1024
_FRAME: Final = re.compile(r'  File "<dynamic-code>", line (\d+), in (\w+)\n')


class RemoteTraceback(Exception):
    """The traceback of a call on an agent: the cause of its exception here."""

    def __str__(self) -> str:
        return f'\n"""\n{self.args[0]}\n"""'


def pack_calls(
    function: Callable[[Any], Any],
    items: Sequence[Any],
    count: int,
    setup: WorkerSetup,
    *,
    waves: int = 1,
    retries: int = 0,
    time_limit_s: float | None = None,
    sends_code: bool = True,
) -> bytes:
    """Return a zip file with the worker and its inputs for `count` instances.

    Args:
        sends_code: Include the user's modules, unless the workers get a project.

    Raises:
        ValueError: The archive is too large.
    """
    script = getattr(sys.modules["__main__"], "__file__", None)
    directory = Path(script).resolve().parent if script else Path.cwd()
    settings = {
        "python": ".".join(map(str, sys.version_info[:2])),
        "total": len(items),
        "count": count,
        "waves": waves,
        "retries": retries,
        "time_limit_s": time_limit_s,
    }
    files = {"settings": pickle.dumps(settings), **_pickle_calls(function, items, count, waves)}
    caller_path = [str(directory), *map(os.path.abspath, sys.path)]
    modules = None
    if sends_code and not setup.project:
        modules = snapshot_modules()
    data = pack_worker(Path(worker.__file__), files, setup, caller_path, modules)
    if len(data) > ARCHIVE_BYTES_MAX:
        raise ValueError(
            f"the function and its items have {len(data) >> 20} MiB, and only"
            f" {ARCHIVE_BYTES_MAX >> 20} can be sent: write large data to a file, name it in"
            " `files`, and let the function open it; or use trimast.dask"
        )
    return data


def _pickle_calls(
    function: Callable[[Any], Any], items: Sequence[Any], count: int, waves: int
) -> dict[str, bytes]:
    """Pickle the items of each instance separately, unless that would repeat shared objects."""
    whole = cloudpickle.dumps((function, items))
    parts = {"function": cloudpickle.dumps(function)}
    left = len(whole) + SLACK_BYTES - len(parts["function"])
    for number in range(count):
        instance_items = [items[index] for index in indexes_of(len(items), count, number, waves)]
        parts[f"items.{number}"] = data = cloudpickle.dumps(instance_items)
        left -= len(data)
        if left < 0:
            return {"all": whole}
    return parts


def unpack_outcomes(data: bytes) -> list[Outcome]:
    """Unpickle outcomes. This runs code that the agent sends; see the package docstring."""
    outcomes: list[Outcome] = pickle.loads(data)
    return outcomes


def result_of(outcome: Outcome, call: str) -> Any:
    """Return the result of a call, or raise its exception or CallFailed.

    Args:
        call: A phrase that names the call, such as "item 3 of sweep".
    """
    _, kind, data, text, _ = outcome
    if kind == CRASHED:
        raise CallFailed(f"{call}: {text}")
    try:
        value = pickle.loads(data)
    except Exception as error:  # Its class may exist only on the agent.
        if kind == RETURNED:
            what = "its result"
        else:
            what = f"its exception {summarize(outcome)}"
        raise CallFailed(f"{call}: {what} cannot be unpickled here: {error}") from error
    if kind == RETURNED:
        return value
    raised = value
    if isinstance(value, tuple):
        raised = _rebuild_exception(*value)
    cause = RemoteTraceback(_FRAME.sub(_with_source, text))
    if not isinstance(raised, Exception):  # A KeyboardInterrupt, for example, is not meant for us.
        raise CallFailed(f"{call}: it raised {summarize(outcome)}") from cause
    with suppress(AttributeError):  # It may be a frozen dataclass.
        raised.add_note(f"Raised by {call}.")
    raise raised from cause


def _rebuild_exception(kind: Any, arguments: tuple[Any, ...], attributes: dict[str, Any]) -> Any:
    """Create an exception without its constructor; see `dump_exception`."""
    built_in: Any = next(base for base in kind.__mro__ if base.__module__ == "builtins")
    error = built_in.__new__(kind, *arguments)
    for name, value in {"args": arguments, **attributes}.items():
        object.__setattr__(error, name, value)
    return error


def _with_source(frame: re.Match[str]) -> str:
    """Add the source line to a traceback frame, since agents lack this program's source."""
    number = int(frame[1])
    name = frame[2]
    code = getattr(getattr(sys.modules["__main__"], name, None), "__code__", None)
    if code is None:
        return frame[0]
    line = linecache.getline(code.co_filename, number).strip()
    return f'  File "{code.co_filename}", line {number}, in {name}\n    {line}\n'
