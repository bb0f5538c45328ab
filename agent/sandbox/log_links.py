"""Gives the output of services and cron runs the stable paths that a log shipper needs.

`logs/OWNER/JOB.INSTANCE.ATTEMPT.stdout` in the work directory is a link into the sandbox, like
`.stderr`. Other batch jobs get none: their output is a result, and there may be millions.
"""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog

from trimast.agent.core.effects import StartProcess
from trimast.model.ids import JOBS, TaskKey
from trimast.model.jobs.info import name_of_job
from trimast.model.jobs.names import name_of, name_without_run
from trimast.model.jobs.results import owner_directory
from trimast.output.protocol import STREAMS

log = structlog.get_logger()

KEPT_S: Final = 60.0
"""A link outlives its task by at least this time, so that the last lines are shipped too."""
_MODE: Final = 0o750


def link_logs(root: Path, order: StartProcess, sandbox: Path) -> None:
    """Link the streams of a new sandbox, if its task is of a kind that has logs. This blocks."""
    if order.key.framework_id != JOBS:
        return
    job = name_of_job(order.key.task_id)
    if not order.options.is_service and name_without_run(job) == name_of(job):
        return
    directory = root / owner_directory(order.owner)
    try:
        for path in (root, directory):
            path.mkdir(_MODE, exist_ok=True)
        for stream in STREAMS:
            link = directory / f"{name_of(order.key.task_id)}.{stream}"
            link.unlink(missing_ok=True)
            link.symlink_to(sandbox / stream)
    except OSError as error:
        log.warning("logs_not_linked", task_id=order.key.task_id, error=str(error))


async def keep_unlinking(root: Path, list_tasks: Callable[[], Iterable[TaskKey]]) -> None:
    """Remove the links of finished tasks, until cancelled."""
    finished: set[Path] = set()
    while True:
        await asyncio.sleep(KEPT_S)
        live = {name_of(key.task_id) for key in list_tasks()}
        finished = await asyncio.to_thread(remove_finished, root, live, finished)


def remove_finished(root: Path, live: set[str], earlier: set[Path]) -> set[Path]:
    """Remove the links that the earlier call has returned too, and return those without a task."""
    finished: set[Path] = set()
    with suppress(OSError):
        finished = {link for link in root.glob("*/*") if link.stem not in live}
        for link in finished & earlier:
            link.unlink()
    return finished - earlier
