"""Runs inside the masters of `memory_profile.py`, and reports their memory on a signal."""

import ctypes
import importlib
import json
import os
import signal
import threading
import time
import tracemalloc
from pathlib import Path
from typing import Final

import psutil

REPORT_SIGNAL: Final = signal.SIGUSR2
SITE_PREFIX: Final = "at "
_LIBC: Final = ctypes.CDLL(None)


class _MallocInfo(ctypes.Structure):
    """The `struct mallinfo2` of glibc 2.33 and later."""

    _fields_ = (
        ("_arenas", ctypes.c_size_t * 4),
        ("mapped", ctypes.c_size_t),
        ("_fast_bins", ctypes.c_size_t * 2),
        ("used", ctypes.c_size_t),
        ("free", ctypes.c_size_t),
        ("_top", ctypes.c_size_t),
    )


def install(directory: str, grpc_options: dict[str, int], traces: bool, trim_s: float) -> None:
    """Prepare this process before the master starts.

    Args:
        directory: Where reports are written, as PID.json.
        traces: Whether to trace Python's allocations.
        trim_s: The interval of `malloc_trim`, or 0 for never.
    """
    # Importing first keeps the code out of the traces.
    importlib.import_module("trimast.process.server_start")
    importlib.import_module("trimast.master.assembly")
    server = vars(importlib.import_module("trimast.net.grpc.server"))
    server["_OPTIONS"] = tuple((dict(server["_OPTIONS"]) | grpc_options).items())
    if traces:
        tracemalloc.start()
    if trim_s:
        threading.Thread(target=_keep_trimming, args=(trim_s,), daemon=True).start()

    def on_signal(*_: object) -> None:
        # Blocking the event loop would cause an election.
        threading.Thread(target=_report, args=(Path(directory),)).start()

    signal.signal(REPORT_SIGNAL, on_signal)


def _keep_trimming(interval_s: float) -> None:
    while True:
        time.sleep(interval_s)
        _LIBC.malloc_trim(0)


def _report(directory: Path) -> None:
    _LIBC.mallinfo2.restype = _MallocInfo
    heap = _LIBC.mallinfo2()
    process = psutil.Process()
    overhead = tracemalloc.get_tracemalloc_memory()
    figures = {
        "resident": process.memory_info().rss - overhead,
        "malloc: allocated, perhaps untouched": heap.used + heap.mapped - overhead,
        "malloc: free": heap.free,
        "open files (number)": process.num_fds(),
    }
    if tracemalloc.is_tracing():
        figures["Python"] = tracemalloc.get_traced_memory()[0]
        figures["native remainder"] = figures["resident"] - figures["Python"]
        for site in tracemalloc.take_snapshot().statistics("lineno"):
            figures[f"{SITE_PREFIX}{site.traceback}"] = site.size
    unfinished = directory / f"{os.getpid()}.new"
    unfinished.write_text(json.dumps(figures))
    unfinished.rename(unfinished.with_suffix(".json"))
