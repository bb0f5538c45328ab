"""Fetches the URIs of tasks after their sandbox is created, and before they start."""

import asyncio
from collections.abc import Callable

from agent.edge.containerizer.bugs import report_internal_error
from agent.edge.containerizer.command_line import CannotStart, user_of_sandbox
from agent.edge.containerizer.preparing import Prepared
from agent.edge.fetcher.fetcher import Fetcher
from agent.edge.fetcher.rules import FetchFailed
from agent.edge.sandbox.sandboxes import Sandboxes
from agent.effects import StartProcess
from trimast.edge.fatal import start_critical_task
from trimast.model.ids import LaunchId

CANCELLED = "it was killed while its URIs were being fetched"


class LaunchFetcher:
    """The fetches that are in progress, one per launch.

    Args:
        on_fetched: Called with the launch, its `Prepared`, and an error message or "".
    """

    def __init__(
        self,
        fetcher: Fetcher | None,
        sandboxes: Sandboxes,
        on_fetched: Callable[[LaunchId, Prepared, str], None],
    ) -> None:
        self._fetcher = fetcher
        self._sandboxes = sandboxes
        self._on_fetched = on_fetched
        self._in_progress: dict[LaunchId, asyncio.Task[str]] = {}
        self._waiters: set[asyncio.Task[None]] = set()

    def begin(self, order: StartProcess, prepared: Prepared) -> None:
        run = LaunchId(order.key, order.fence)
        fetch = asyncio.get_running_loop().create_task(self._fetch(order))
        self._in_progress[run] = fetch
        owner = start_critical_task(self._wait(run, fetch, prepared))
        self._waiters.add(owner)
        owner.add_done_callback(self._waiters.discard)

    def cancel(self, run: LaunchId) -> bool:
        """Cancel the fetch of a launch. Return False if none is in progress."""
        fetch = self._in_progress.get(run)
        return fetch is not None and fetch.cancel()

    async def close(self) -> None:
        for fetch in list(self._in_progress.values()):
            fetch.cancel()
        if self._waiters:
            await asyncio.wait(self._waiters)

    async def _wait(self, run: LaunchId, fetch: "asyncio.Task[str]", prepared: Prepared) -> None:
        await asyncio.wait([fetch])
        del self._in_progress[run]
        failure = CANCELLED if fetch.cancelled() else fetch.result()
        self._on_fetched(run, prepared, failure)

    async def _fetch(self, order: StartProcess) -> str:
        """Fetch the task's URIs, and return an error message, or "" on success."""
        if self._fetcher is None:
            return "this agent cannot fetch URIs"
        sandbox = self._sandboxes.path(order.agent_id, order.key, order.fence)
        try:
            user = user_of_sandbox(sandbox, order)
            owner = None if user is None else (user.uid, user.gid)
            await self._fetcher.fetch(order.task.command.uris, sandbox, owner)
        except (FetchFailed, CannotStart, OSError) as error:
            return str(error)
        except Exception as error:
            return report_internal_error(order.key, order.fence, error)
        return ""
