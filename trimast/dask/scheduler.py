"""A Dask scheduler whose scattered data survives the loss of workers."""

import asyncio
from functools import partial
from typing import Any

from dask.task_spec import Task
from distributed import Scheduler
from distributed.protocol.serialize import merge_and_deserialize


class RestoringScheduler(Scheduler):  # type: ignore[misc]
    """A scheduler that keeps a copy of scattered data for as long as the data is needed.

    Dask computes lost results again, but cancels all work that depends on lost scattered data.
    joblib scatters every large argument, so one lost machine would fail a whole grid search.
    """

    async def scatter(self, data: dict[Any, Any], *args: Any, **options: Any) -> Any:
        """Send data to workers, and turn each value into a task that can be computed again."""
        workers = set(self.workers)
        try:
            keys = await super().scatter(data, *args, **options)
        except (OSError, KeyError):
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
