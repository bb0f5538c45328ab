"""Runs a coroutine for a blocking client."""

from collections.abc import Coroutine
from threading import Thread
from typing import Any, Final, TypeVar

from trimast.net.errors import NoLeader

OVERRUN_MAX_S: Final = 2.0
"""The grace period after a timeout, in which a coroutine can report a specific error."""

ResultT = TypeVar("ResultT")


def run_in_thread(work: Coroutine[Any, Any, ResultT], timeout_s: float) -> ResultT:
    """Run a coroutine on its own event loop, since the caller may run one, as notebooks do.

    Args:
        timeout_s: The coroutine should fail by itself after this time, with a specific error.

    Raises:
        NoLeader: It has not done so, such as while it renews a certificate at hung masters.
    """
    import asyncio
    from concurrent.futures import Future

    result: Future[ResultT] = Future()

    def run() -> None:
        try:
            result.set_result(asyncio.run(asyncio.wait_for(work, timeout_s + OVERRUN_MAX_S)))
        except TimeoutError:
            result.set_exception(NoLeader("the masters have not responded within the timeout"))
        except BaseException as error:
            result.set_exception(error)

    Thread(target=run, daemon=True).start()  # Ctrl-C must not wait for it.
    return result.result()
