"""Exits the process after an internal error, immediately and without cleanup."""

import asyncio
import os
import sys
from collections.abc import Coroutine
from typing import Any, Final, NoReturn

import structlog

from trimast.process.background_writer import flush_writers

log = structlog.get_logger()

FATAL_EXIT_CODE: Final = 70
"""EX_SOFTWARE of sysexits.h: an internal error."""

_NO_MEMORY_TO_LOG: Final = (
    b"critical process_aborted error='out of memory, cannot log the cause: raise the limit of its "
    b"unit or container, or free memory on the machine, then start it again'\n"
)


def abort_process(event: str, **fields: object) -> NoReturn:
    """Log the event and exit immediately. Only the logs are flushed, with a timeout.

    Pass `exc_info` as a field to include a traceback.
    """
    try:
        log.critical(event, **fields)
        flush_writers()
    except MemoryError:
        os.write(sys.stderr.fileno(), _NO_MEMORY_TO_LOG)
    finally:
        os._exit(FATAL_EXIT_CODE)


def abort_after_failure(event: object, error: Exception) -> NoReturn:
    """Exit because a core has raised, which may have left its state inconsistent."""
    abort_process("core_failed", what=type(event).__name__, exc_info=error)


def make_failed_asserts_fatal(loop: asyncio.AbstractEventLoop) -> None:
    """Make a failed `assert` in a callback exit the process; asyncio would log it and continue."""

    def on_exception(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if isinstance(error, AssertionError):
            abort_process("assertion_failed", what=context.get("message"), exc_info=error)
        log.error("callback_failed", what=context.get("message"), exc_info=error)

    loop.set_exception_handler(on_exception)


def start_critical_task[ResultT](work: Coroutine[Any, Any, ResultT]) -> asyncio.Task[ResultT]:
    """Start a background task whose failure exits the process, since no caller awaits it."""

    def on_done(task: asyncio.Task[ResultT]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            abort_process("task_failed", what=str(task.get_coro()), exc_info=error)

    task = asyncio.get_running_loop().create_task(work)
    task.add_done_callback(on_done)
    return task
