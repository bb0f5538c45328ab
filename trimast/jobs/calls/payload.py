"""Packs a function and its items for the agents, and unpacks results."""

import linecache
import os
import pickle
import re
import sys
from collections.abc import Callable, Sequence
from io import BytesIO
from typing import Any, Final
from zipfile import ZIP_DEFLATED, ZipFile

import cloudpickle

from trimast.jobs.calls import worker
from trimast.jobs.calls.worker import Outcome
from trimast.net.content import CONTENT_BYTES_MAX

CHUNKS_PER_SLOT: Final = 2
"""The number of processes that run in sequence on each CPU.

More keep all CPUs busy until the end; fewer spend less time starting Python.
"""


START: Final = (
    "import os, runpy; runpy.run_path(os.environ['MESOS_SANDBOX'] + '/calls', run_name='__main__')"
)
"""The program that each process runs."""
_FRAME: Final = re.compile(r'  File "<dynamic-code>", line (\d+), in (\w+)\n')


class RemoteTraceback(Exception):
    """The traceback of a call on an agent: the cause of its exception here."""

    def __str__(self) -> str:
        return f'\n"""\n{self.args[0]}"""'


def chunks_of(items: Sequence[Any], slots: int, size: int | None) -> list[Sequence[Any]]:
    """Split items round-robin into chunks, since adjacent items often take similarly long.

    Args:
        slots: how many processes can run at a time.
        size: the chunk size, or None to choose it automatically.
    """
    count = -(-len(items) // size) if size else min(len(items), CHUNKS_PER_SLOT * max(1, slots))
    return [items[number::count] for number in range(count)]


def pack_calls(
    function: Callable[[Any], Any], chunks: Sequence[Sequence[Any]], retries: int
) -> bytes:
    """Return a zip file with the worker and its inputs; see `START`.

    Raises:
        ValueError: the archive is too large.
    """
    calls = {
        "python": ".".join(map(str, sys.version_info[:2])),
        "path": [os.path.abspath(path) for path in sys.path],
        "function": cloudpickle.dumps(function),
        "items": [cloudpickle.dumps(chunk) for chunk in chunks],
        "retries": retries,
    }
    archive = BytesIO()
    with ZipFile(archive, "w", ZIP_DEFLATED, compresslevel=1) as file:
        file.write(worker.__file__, "__main__.py")
        file.writestr("calls", pickle.dumps(calls))
    data = archive.getvalue()
    if len(data) > CONTENT_BYTES_MAX:
        raise ValueError(
            f"the function and its items have {len(data) >> 20} MiB, and only"
            f" {CONTENT_BYTES_MAX >> 20} can be sent: write large data to a file that all agents"
            " can read, and let the function open it"
        )
    return data


def unpack_outcomes(data: bytes) -> list[Outcome]:
    """Unpickle outcomes. This runs code that the agent sends; see the package docstring."""
    outcomes: list[Outcome] = pickle.loads(data)
    return outcomes


def result_of(outcome: Outcome) -> Any:
    """Return the result of a call, or raise its exception."""
    is_result, data, text = outcome
    if is_result:
        return pickle.loads(data)
    try:
        error = pickle.loads(data)
    except Exception:  # Some exceptions cannot be created from their arguments.
        error = None
    if not isinstance(error, Exception):
        error = RuntimeError(text.strip().rpartition("\n")[2])
    raise error from RemoteTraceback(_FRAME.sub(_with_source, text))


def _with_source(frame: re.Match[str]) -> str:
    """Add the source line to a traceback frame, since agents lack this program's source."""
    number, name = int(frame[1]), frame[2]
    code = getattr(getattr(sys.modules["__main__"], name, None), "__code__", None)
    if code is None:
        return frame[0]
    line = linecache.getline(code.co_filename, number).strip()
    return f'  File "{code.co_filename}", line {number}, in {name}\n    {line}\n'
