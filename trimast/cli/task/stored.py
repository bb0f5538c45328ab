"""Reads a task of a job from the job's result store if its agent does not deliver."""

from collections.abc import Callable
from dataclasses import dataclass

from trimast.cli.connection import Masters
from trimast.cli.errors import Failed
from trimast.cli.task.lookup import locate_attempt
from trimast.jobs.locations import Location
from trimast.jobs.stored_files import open_attempt
from trimast.net.responses import JobRow
from trimast.stores.result_store import (
    Manifest,
    ObjectLost,
    StoreError,
    StoreReader,
    is_agent_asked,
    read_manifest,
)


@dataclass(frozen=True, slots=True)
class StoredTask:
    """The results of a task in a store."""

    store: StoreReader
    prefix: str
    manifest: Manifest


def read_task(
    masters: Masters,
    task_id: str,
    framework_id: str,
    from_agent: Callable[[], None],
    from_store: Callable[[StoredTask], None],
    started: Callable[[], str | None] = lambda: None,
) -> None:
    """Call `from_agent` while the agent is active, and `from_store` if that fails. Raises Failed.

    Args:
        started: Returns the id of the task that `from_agent` has begun to read, if any.
    """
    found = locate_attempt(masters, task_id, framework_id)
    causes: list[str] = []
    if found is None or is_agent_asked(found[1].agent_state, is_stored=found[1].is_stored):
        try:
            return from_agent()
        except Failed as error:
            # The task may have been stored meanwhile.
            found = locate_attempt(masters, started() or task_id, framework_id)
            if found is None or not (found[1].is_stored or found[1].refusal):
                raise
            causes.append(error.message)
    return _read_store(*found, from_store, causes)


def _read_store(
    job: JobRow, location: Location, read: Callable[[StoredTask], None], causes: list[str]
) -> None:
    if location.refusal:
        raise Failed(location.refusal)
    try:
        store, prefix = open_attempt(job, location.numbers[0], location.attempt or 0)
        read(StoredTask(store, prefix, read_manifest(store, prefix)))
    except StoreError as error:
        lines = causes or [f"agent {location.agent_id} is {location.agent_state}"]
        lines.append(f"in the result store {job['results']}: {error}")
        if isinstance(error, ObjectLost) and location.is_decided:
            lines.append(f"to compute lost results again: trimast job retry --lost {job['name']}")
        raise Failed("\n  ".join(lines)) from None
