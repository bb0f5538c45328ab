"""Throttles processes with the kernel's CPU bandwidth control. This needs root."""

import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

_ROOT: Final = Path("/sys/fs/cgroup")
_PERIOD_US: Final = 100_000


@contextmanager
def cpu_limit(pids: Sequence[int], cores: float | None) -> Iterator[None]:
    """Limit each process to this many cores, or with None do nothing."""
    is_v2 = (_ROOT / "cgroup.controllers").exists()
    parent = _ROOT if is_v2 else _ROOT / "cpu"
    with ExitStack() as stack:
        for pid in pids if cores else ():
            group = parent / f"trimast-bench-{os.getpid()}-{pid}"
            group.mkdir()
            stack.callback(_remove, group)
            quota_us = round((cores or 0) * _PERIOD_US)
            (group / ("cpu.max" if is_v2 else "cpu.cfs_quota_us")).write_text(str(quota_us))
            (group / "cgroup.procs").write_text(str(pid))
        yield


def _remove(group: Path) -> None:
    for pid in (group / "cgroup.procs").read_text().split():
        (group.parent / "cgroup.procs").write_text(pid)
    group.rmdir()
