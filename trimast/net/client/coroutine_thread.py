"""Runs a coroutine for a blocking client."""

from collections.abc import Coroutine
from threading import Thread
from typing import TYPE_CHECKING, Any, Final

from trimast.net.errors import NoLeader

if TYPE_CHECKING:  # Most commands do without the slow import of asyncio.
    from asyncio import AbstractEventLoop

OVERRUN_MAX_S: Final = 2.0
"""The grace period after a timeout, in which a coroutine can report a specific error."""


def run_on_new_loop[ResultT](work: Coroutine[Any, Any, ResultT]) -> ResultT:
    """Run a coroutine like `asyncio.run`, in a process whose earlier loops may have used gRPC."""
    import asyncio

    with asyncio.Runner() as runner:
        runner.get_loop().set_exception_handler(_report_loop_error)
        return runner.run(_run_and_disconnect(work))


async def _run_and_disconnect[ResultT](work: Coroutine[Any, Any, ResultT]) -> ResultT:
    """Run a coroutine, and then abort the connections that are still open.

    After a cancelled request, aiohttp forgets a connection that waits for the peer to end TLS.
    Its socket would outlive the event loop.
    """
    import asyncio

    try:
        return await work
    finally:
        # asyncio has no public list of transports, and other event loops close theirs themselves.
        transports = getattr(asyncio.get_running_loop(), "_transports", {})
        for transport in list(transports.values()):
            if not transport.is_closing():
                transport.abort()


def _report_loop_error(loop: AbstractEventLoop, context: dict[str, Any]) -> None:
    # A cancelled call may complete after its loop was closed, and gRPC has no way to wait for that.
    # The next loop then fails to deliver a result that nobody awaits. No other call is affected.
    is_from_grpc = "PollerCompletionQueue" in context["message"]
    is_for_closed_loop = str(context.get("exception")) == "Event loop is closed"
    if not (is_from_grpc and is_for_closed_loop):
        loop.default_exception_handler(context)


def run_in_thread[ResultT](work: Coroutine[Any, Any, ResultT], timeout_s: float) -> ResultT:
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
            result.set_result(run_on_new_loop(asyncio.wait_for(work, timeout_s + OVERRUN_MAX_S)))
        except TimeoutError:
            result.set_exception(NoLeader("the masters have not responded within the timeout"))
        except BaseException as error:
            result.set_exception(error)

    Thread(target=run, daemon=True).start()  # Ctrl-C must not wait for it.
    return result.result()
