"""Fetches the uris of tasks after their sandbox is created, and before they start."""

import asyncio
from collections.abc import Callable

from agent.edge.containerizer.bugs import reason_of_bug
from agent.edge.containerizer.command_line import CannotStart, user_in
from agent.edge.containerizer.preparing import Prepared
from agent.edge.fetcher.fetcher import Fetcher
from agent.edge.fetcher.rules import FetchFailed
from agent.edge.sandbox.sandboxes import Sandboxes
from agent.effects import StartProcess
from trimast.edge.fatal import start_critical_task
from trimast.model.ids import LaunchId

CANCELLED = "it was killed while its uris were being fetched"


class Fetching:
    """
    Args:
        on_fetched: called with what `begin` was given, and why it failed; "" if it did not.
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
        self._under_way: dict[LaunchId, asyncio.Task[str]] = {}
        self._owners: set[asyncio.Task[None]] = set()

    def begin(self, order: StartProcess, prepared: Prepared) -> None:
        run = LaunchId(order.key, order.fence)
        fetch = asyncio.get_running_loop().create_task(self._fetch(order))
        self._under_way[run] = fetch
        owner = start_critical_task(self._wait(run, fetch, prepared))
        self._owners.add(owner)
        owner.add_done_callback(self._owners.discard)

    def cancel(self, run: LaunchId) -> bool:
        """False if nothing is being fetched for it."""
        fetch = self._under_way.get(run)
        return fetch is not None and fetch.cancel()

    async def close(self) -> None:
        for fetch in list(self._under_way.values()):
            fetch.cancel()
        if self._owners:
            await asyncio.wait(self._owners)

    async def _wait(self, run: LaunchId, fetch: "asyncio.Task[str]", prepared: Prepared) -> None:
        await asyncio.wait([fetch])
        del self._under_way[run]
        why_not = CANCELLED if fetch.cancelled() else fetch.result()
        self._on_fetched(run, prepared, why_not)

    async def _fetch(self, order: StartProcess) -> str:
        """Returns why it failed; "" if it did not."""
        if self._fetcher is None:
            return "this agent cannot fetch uris"
        sandbox = self._sandboxes.path(order.agent_id, order.key, order.fence)
        try:
            user = user_in(sandbox, order)
            owner = None if user is None else (user.uid, user.gid)
            await self._fetcher.fetch(order.task.command.uris, sandbox, owner)
        except (FetchFailed, CannotStart, OSError) as error:
            return str(error)
        except Exception as error:
            return reason_of_bug(order.key, order.fence, error)
        return ""
