"""Packs a function and its items for the agents, and unpacks the outcomes of the calls."""

import linecache
import os
import pickle
import re
import sys
import sysconfig
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from typing import Any, Final
from zipfile import ZIP_DEFLATED, ZipFile

import cloudpickle

from trimast.jobs.calls import worker
from trimast.jobs.calls.worker import CRASHED, RETURNED, Outcome, indexes_of, summarize
from trimast.jobs.errors import CallFailed
from trimast.net.uploads import BYTES_MAX_IN_1_0 as CONTENT_BYTES_MAX

START: Final = (
    "import os, runpy; runpy.run_path(os.environ['MESOS_SANDBOX'] + '/calls', run_name='__main__')"
)
"""The program that each instance runs."""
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
    *,
    retries: int = 0,
    time_limit_s: float | None = None,
) -> bytes:
    """Return a zip file with the worker and its inputs for `count` instances; see `START`.

    Raises:
        ValueError: The archive is too large.
    """
    script = getattr(sys.modules["__main__"], "__file__", None)
    directory = Path(script).resolve().parent if script else Path.cwd()
    settings = {
        "script_directory": str(directory),
        "python": ".".join(map(str, sys.version_info[:2])),
        "path": [os.path.abspath(path) for path in sys.path],
        "total": len(items),
        "count": count,
        "retries": retries,
        "time_limit_s": time_limit_s,
    }
    archive = BytesIO()
    with ZipFile(archive, "w", ZIP_DEFLATED, compresslevel=1, strict_timestamps=False) as file:
        file.write(worker.__file__, "__main__.py")
        file.writestr("settings", pickle.dumps(settings))
        for name, data in _pickle_calls(function, items, count).items():
            file.writestr(name, data)
        for path, relative in _find_own_modules(directory):
            file.write(path, f"modules/{relative}")
    data = archive.getvalue()
    if len(data) > CONTENT_BYTES_MAX:
        raise ValueError(
            f"the function and its items have {len(data) >> 20} MiB, and only"
            f" {CONTENT_BYTES_MAX >> 20} can be sent: write large data to a file that all agents"
            " can read, and let the function open it; or use trimast.dask"
        )
    return data


def _pickle_calls(
    function: Callable[[Any], Any], items: Sequence[Any], count: int
) -> dict[str, bytes]:
    """Pickle the items of each instance separately, unless that would repeat shared objects."""
    whole = cloudpickle.dumps((function, items))
    parts = {"function": cloudpickle.dumps(function)}
    left = len(whole) + SLACK_BYTES - len(parts["function"])
    for number in range(count):
        instance_items = [items[index] for index in indexes_of(len(items), count, number)]
        parts[f"items.{number}"] = data = cloudpickle.dumps(instance_items)
        left -= len(data)
        if left < 0:
            return {"all": whole}
    return parts


def _find_own_modules(root: Path) -> Iterator[tuple[Path, Path]]:
    """Yield the absolute and relative path of each source file of the modules beside the script.

    These are the imported modules and packages that consist only of Python source.
    """
    install_paths = (path for path in sysconfig.get_paths().values() if path != sys.prefix)
    if any(root.is_relative_to(path) for path in install_paths):
        return  # The script is a part of an installed program.
    for name in [name for name in sys.modules.copy() if "." not in name]:
        module = getattr(sys.modules.get(name), "__dict__", {})
        location = (list(module.get("__path__") or ()) or [module.get("__file__")])[0]
        if location == str(root / f"{name}.py"):
            yield Path(location), Path(f"{name}.py")
        elif location == str(root / name) and (root / name / "__init__.py").exists():
            paths = [
                entry for entry in (root / name).rglob("*") if "__pycache__" not in entry.parts
            ]
            if all(entry.suffix in (".py", ".pyi", ".typed") or entry.is_dir() for entry in paths):
                yield from ((entry, entry.relative_to(root)) for entry in paths)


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
