"""The settings of the fetcher, and its exceptions."""

from pathlib import Path
from typing import TYPE_CHECKING, Self

from msgspec import Struct

from trimast.model.units import MIB
from trimast.process.durable_files import DISK_FULL_ERRNOS

if TYPE_CHECKING:  # The process that unpacks an archive must start quickly.
    from trimast.agent.config import AgentConfig


class FetchFailed(Exception):
    """A fetch failed. The message names the URI and the reason, and is sent to the framework."""

    def within(self, context: str) -> Self:
        """Return an error of the same kind, whose message begins with this context."""
        return type(self)(f"{context}: {self}")


class Unavailable(FetchFailed):
    """A task needs something that is likely to return. The instance of a job waits for it."""


class NoSpace(FetchFailed):
    """The disk has run out of bytes or inodes. `InputRoom` decides whether waiting can help."""


def classify_os_error(error: OSError) -> FetchFailed:
    reason = error.strerror or str(error)
    if error.errno in DISK_FULL_ERRNOS:
        return NoSpace(reason)
    return FetchFailed(reason)


class FetchRules(Struct, frozen=True, kw_only=True):
    """The fetcher's settings; see `agent/config.py`."""

    bytes_max: int = 4096 * MIB
    unpacked_bytes_max: int = 16384 * MIB
    entries_max: int = 100_000
    unpack_memory_mib: int = 384
    stall_ms: int = 60_000
    timeout_ms: int = 900_000
    parallel_max: int = 32
    cache_bytes_max: int = 8192 * MIB
    file_roots: tuple[Path, ...] = ()
    allow_loopback: bool = False
    stores: tuple[str, ...] = ()


def fetch_rules(config: AgentConfig) -> FetchRules:
    return FetchRules(
        bytes_max=config.fetcher_bytes_max,
        unpacked_bytes_max=config.fetcher_unpacked_bytes_max,
        entries_max=config.fetcher_entries_max,
        stall_ms=config.fetcher_stall_ms,
        timeout_ms=config.fetcher_timeout_ms,
        parallel_max=config.fetcher_parallel_max,
        cache_bytes_max=config.fetcher_cache_bytes_max,
        file_roots=tuple(map(Path, config.fetcher_file_roots)),
        allow_loopback=config.fetcher_allow_loopback,
        stores=config.store_urls,
    )
