"""Dask schedulers that restart workers as new jobs, and restore lost scattered data."""

import asyncio
import time
from functools import partial
from typing import Any

from dask.task_spec import Task
from distributed import Scheduler
from distributed.protocol.serialize import merge_and_deserialize


class JobScheduler(Scheduler):  # type: ignore[misc]
    """A scheduler whose workers are jobs, which the cluster replaces when they are removed."""

    async def register_nanny_plugin(
        self, comm: None, plugin: bytes, name: str, idempotent: bool
    ) -> Any:
        """Set up a plugin on all nannies, and restart their workers if the plugin asks for that."""
        responses = await super().register_nanny_plugin(comm, plugin, name, idempotent)
        workers = [address for address in responses if responses[address].get("needs_restart")]
        if workers:
            # A replacement that is late is no error: it sets up the plugin before it takes calls.
            await self.restart_workers(workers, on_error="return", stimulus_id=f"plugin-{name}")
        return responses

    async def restart_workers(
        self,
        workers: list[str] | None = None,
        *,
        client: str | None = None,
        timeout: float = 30,  # noqa: ASYNC109 - This is Dask's signature.
        wait_for_workers: bool = True,
        on_error: str = "raise",
        stimulus_id: str,
    ) -> dict[str, str]:
        """Remove some workers, or all, and wait up to `timeout` seconds for their replacements.

        Raises:
            TimeoutError: Replacements are still missing, and `on_error` is "raise".
        """
        expected = len(self.workers)
        addresses = set(self.workers)
        if workers is not None:
            addresses &= set(workers)
        await asyncio.gather(
            *(self.remove_worker(address, stimulus_id=stimulus_id) for address in addresses)
        )
        deadline_s = time.monotonic() + timeout
        while wait_for_workers and len(self.workers) < expected:
            if time.monotonic() < deadline_s:
                await asyncio.sleep(0.1)
            elif on_error == "raise":
                raise TimeoutError(
                    f"only {len(self.workers)} of {expected} workers run {timeout} s after the "
                    "restart; to see why: trimast jobs"
                )
            else:
                return dict.fromkeys(addresses, "timed out")
        return dict.fromkeys(addresses, "OK")


class RestoringScheduler(JobScheduler):
    """A scheduler that keeps a copy of scattered data for as long as the data is needed.

    Dask computes lost results again, but cancels all work that depends on lost scattered data.
    joblib scatters every large argument, so one lost machine would fail a whole grid search.
    """

    async def scatter(self, data: dict[Any, Any], *args: Any, **options: Any) -> Any:
        """Send data to workers, and turn each value into a task that can be computed again."""
        workers = set(self.workers)
        try:
            keys = await super().scatter(data, *args, **options)
        except OSError, KeyError:
            await asyncio.sleep(0.5)
            if workers <= set(self.workers):  # The cause is not the loss of a worker.
                raise
            return await self.scatter(data, *args, **options)
        for key, value in data.items():
            task = self.tasks.get(key)
            if task is not None and task.run_spec is None:
                frames = [bytearray(frame) for frame in value.frames]
                task.run_spec = Task(key, partial(merge_and_deserialize, value.header, frames))
                task.priority = (0, 0, 0)
                # A worker exits if its heartbeat reports on a task that has no span.
                if spans := self.extensions.get("spans"):
                    spans.observe_tasks([task], code=(), span_metadata={})
        return keys
