"""Stops a replica permanently at its first unrecoverable failure.

Nothing is retried. After a failed write, the contents of the disk are unknown, and after an
exception, pysyncobj is partially updated. A replica that continued could acknowledge entries that
it does not have.
"""

import errno
import logging
from collections.abc import Callable
from enum import StrEnum
from types import TracebackType
from typing import Final

from msgspec import Struct

from trimast.replication.raft.applier import StateMachineRaised
from trimast.replication.raft.digests import StateDiverged
from trimast.replication.storage.wal_format import WalDamaged


class FatalCause(StrEnum):
    DISK_FULL = "disk_full"
    DISK_FAILED = "disk_failed"
    OUT_OF_MEMORY = "out_of_memory"
    ENGINE_BROKEN = "engine_broken"
    STATE_MACHINE_RAISED = "state_machine_raised"
    STATE_DIVERGED = "state_diverged"
    """The remedy is a restart with an empty directory, so that the replica copies its peers' state.
    """


class Fatal(Struct, frozen=True):
    """The reason why this replica must stop. The process must exit: no part of it is usable."""

    cause: FatalCause
    error: BaseException

    def __str__(self) -> str:
        if self.cause is FatalCause.OUT_OF_MEMORY:
            return (
                "the process ran out of memory: raise the limit of its unit or "
                "container, or free memory on the machine, then start it again"
            )
        return str(self.error) or repr(self.error)


class PysyncobjFailed(Exception):
    """pysyncobj logged an error that it should have raised."""


class FailStop:
    """A context manager that guards every call into the engine.

    Args:
        on_fatal: Called once. It must terminate the process, or at least this replica.
    """

    def __init__(self, on_fatal: Callable[[Fatal], None]) -> None:
        self._on_fatal = on_fatal
        self.fatal: Fatal | None = None
        self._depth = 0
        self._logged_error: str | None = None
        self._handler = _ErrorHandler(self._on_logged_error)

    def arm(self) -> None:
        logging.getLogger("pysyncobj").addHandler(self._handler)

    def disarm(self) -> None:
        logging.getLogger("pysyncobj").removeHandler(self._handler)

    def stop(self, error: BaseException) -> None:
        if self.fatal is not None:
            return
        self.fatal = Fatal(_cause(error), error)
        self.disarm()
        self._on_fatal(self.fatal)

    def __enter__(self) -> None:
        self._depth += 1

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        self._depth -= 1
        if error is None and self._logged_error is not None:
            error = PysyncobjFailed(self._logged_error)
        if error is None:
            return False
        if not isinstance(error, Exception):
            return False
        self.stop(error)
        return True

    def _on_logged_error(self, message: str) -> None:
        # Replicas in one process share the logger, and only the one that is executing has failed.
        if self._depth > 0:
            self._logged_error = message


class _ErrorHandler(logging.Handler):
    """Stops the replica on failures that pysyncobj catches and only logs (S4c, S2)."""

    def __init__(self, on_error: Callable[[str], None]) -> None:
        super().__init__(logging.ERROR)
        self._on_logged_error: Final = on_error

    def emit(self, record: logging.LogRecord) -> None:
        self._on_logged_error(record.getMessage())


def _cause(error: BaseException) -> FatalCause:
    if isinstance(error, OSError) and error.errno in {errno.ENOSPC, errno.EDQUOT}:
        return FatalCause.DISK_FULL
    if isinstance(error, MemoryError) or isinstance(error.__cause__, MemoryError):
        return FatalCause.OUT_OF_MEMORY
    if isinstance(error, (OSError, WalDamaged)):
        return FatalCause.DISK_FAILED
    if isinstance(error, StateMachineRaised):
        return FatalCause.STATE_MACHINE_RAISED
    if isinstance(error, StateDiverged):
        return FatalCause.STATE_DIVERGED
    return FatalCause.ENGINE_BROKEN
