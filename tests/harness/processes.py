"""Lists the processes of this machine, so that tests can signal them."""

from collections.abc import Iterator

import psutil


def list_processes(*fields: str) -> Iterator[psutil.Process]:
    """Return all processes in the order of their pids, each with these fields in its `info`."""
    # For a reused pid, the cache yields the earlier process with the fields of the present one.
    # A signal to it raises NoSuchProcess, so the present one would outlive its test.
    psutil.process_iter.cache_clear()
    return psutil.process_iter(["pid", *fields])
