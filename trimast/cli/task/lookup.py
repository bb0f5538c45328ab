"""Finds a task by its id, and its agent."""

import re
from collections.abc import Iterator
from typing import Any, Final, TypedDict

import click

from trimast.cli.connection import Masters
from trimast.cli.errors import Failed, cli_errors
from trimast.jobs.api import key_of
from trimast.jobs.locations import Location, locate
from trimast.model.jobs.choices import COUNT_MAX
from trimast.model.jobs.info import JOBS, task_id_of
from trimast.model.jobs.names import LAST, spell_key, validate_job_name
from trimast.model.task_lifecycle import TERMINAL_STATES
from trimast.net.client.api_client import ABSENT_AGENT_STATES, WAIT_MS, ApiClient
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.responses import AgentRow, JobRow, TaskRow
from trimast.net.errors import Conflict, NotFound

_INSTANCE: Final = re.compile(r"(.+?)\.(\d+)(?:\.(\d+))?", re.ASCII)
"""Matches a job name, an instance number and an optional attempt number."""

framework_option = click.option(
    "--framework",
    "framework_id",
    default="",
    metavar="ID",
    help="The task's framework, if several have a task with this id.",
)


class NotStarted(Failed):
    """A job instance has not started for the first time yet."""

    def __init__(self, job: str, number: int) -> None:
        super().__init__(f"{job}.{number} has not started yet; see: trimast explain job {job}")
        self.job = job
        self.number = number


class LaunchRow(TypedDict):
    """The keys of a `TaskRow` that identify one launch of a task."""

    id: str
    framework_id: str
    fence: int


def locate_task(masters: Masters, task_id: str, framework_id: str) -> tuple[LaunchRow, HttpPeer]:
    """Return the task's latest launch and its agent. Raises Failed or NotStarted.

    Args:
        task_id: A task id, or a job instance such as `sweep.3`, meaning its latest task.
    """
    try:
        launches = find_launches(masters, task_id, framework_id)
    except Failed:
        if framework_id not in {"", JOBS}:
            raise
        location = _locate_instance(masters, task_id)
        if location is None:
            _check_not_a_job(masters, task_id)
            raise
        return location
    row = launches[0]
    if len({launch["framework_id"] for launch in launches}) > 1:
        click.echo(
            f"trimast: several frameworks have a task {task_id}; showing the latest. "
            f"Choose another with --framework: {format_framework_ids(launches[1:])}",
            err=True,
        )
    return row, find_agent(masters, task_id, row["agent_id"])


def locate_attempt(
    masters: Masters, task_id: str, framework_id: str
) -> tuple[JobRow, Location] | None:
    """Return the job and the location of the task that `locate_task` means, if it has a job."""
    if framework_id not in {"", JOBS} or not _INSTANCE.fullmatch(task_id):
        return None
    try:
        if find_launches(masters, task_id, framework_id)[0]["framework_id"] != JOBS:
            return None
    except Failed:
        pass  # The masters keep the records of attempts for longer than their tasks.
    try:
        return _find_attempt(masters, task_id)
    except NotStarted:
        return None


def _check_not_a_job(masters: Masters, text: str) -> None:
    """Raise Failed with the remedy if a user has named a job in place of a task."""
    if text != LAST and validate_job_name(text.rpartition("/")[2]) is not None:
        return
    with cli_errors(), masters.jobs() as client:
        try:
            name = client.show(text, 0)["job"]["name"]
        except NotFound, Conflict:
            return
    raise Failed(f"{name} is a job, not a task; name one of its instances, such as {name}.0")


def _locate_instance(masters: Masters, text: str) -> tuple[LaunchRow, HttpPeer] | None:
    """Locate the task that `_find_attempt` returns, and its agent."""
    found = _find_attempt(masters, text)
    if found is None:
        return None
    job, location = found
    task_id = task_id_of(key_of(job), location.numbers[0], location.attempt or 0)
    # Fence 0 selects the latest launch with this id.
    row: LaunchRow = {"id": task_id, "framework_id": JOBS, "fence": 0}
    return row, find_agent(masters, task_id, location.agent_id)


def _find_attempt(masters: Masters, text: str) -> tuple[JobRow, Location] | None:
    """Find the latest attempt of an instance, or the attempt that `text` names.

    Raises:
        NotStarted: The instance has never run.
    """
    parsed = _INSTANCE.fullmatch(text)
    if parsed is None or int(parsed[2]) >= COUNT_MAX:
        return None
    number = int(parsed[2])
    with cli_errors(), masters.jobs() as client:
        try:
            name = parsed[1]
            if parsed[3]:  # A task id has the job's key.
                name = spell_key(name)
            found = locate(client, name, number)
        except NotFound, Conflict:
            return None
        name = found.job["name"]
        latest = next(iter(found.locations), None)
        if latest is None:
            return None
        attempt = int(parsed[3]) if parsed[3] else latest.attempt
        if attempt is not None and attempt == latest.attempt:
            return found.job, latest
        attempts = client.attempts(name, number)
        row = next((entry for entry in attempts if entry["attempt"] == attempt), None)
    if row is None:
        if latest.state == "waiting":
            raise NotStarted(name, number)
        return None
    agents: list[AgentRow] = _list(masters, "/v1/agents", name=row["agent_id"])
    if not agents:
        agent_state = "removed"
    elif agents[0]["state"] in ABSENT_AGENT_STATES:
        agent_state = "unreachable"
    else:
        agent_state = "active"
    return found.job, Location(
        "cancelled",  # A later attempt has superseded this one.
        [number],
        attempt,
        row["agent_id"],
        agent_state,
        is_stored=row["is_stored"],
        refusal=latest.refusal,
    )


def find_agent(masters: Masters, task_id: str, agent_id: str) -> HttpPeer:
    """Return the agent of a task. Raises Failed."""
    # The filter also matches host names, and another agent may have chosen this id as its own.
    named: list[AgentRow] = _list(masters, "/v1/agents", name=agent_id)
    agents = [row for row in named if row["id"] == agent_id]
    if not agents or not agents[0]["http"]:
        raise Failed(f"the agent of {task_id}, {agent_id!r}, is no longer registered")
    return masters.agent_at(agents[0]["http"], agents[0].get("key"))


def wait_for_start(masters: Masters, instance: NotStarted) -> None:
    """Wait until this instance has started or will never start."""
    with cli_errors(), masters.jobs() as client:
        for shown in client.follow(instance.job, instance.number, WAIT_MS / 1000):
            if all(row["state"] != "waiting" for row in shown["instances"]):
                return


def has_ended(masters: Masters, task_id: str, framework_id: str) -> bool:
    """Return whether a task has terminated. A task that the masters no longer list has."""
    with cli_errors(), masters.api() as api:
        return query_has_ended(api, task_id, framework_id)


def query_has_ended(api: ApiClient, task_id: str, framework_id: str) -> bool:
    """Like `has_ended`, but with the timeout of this client. Raises ClusterError."""
    rows: Iterator[TaskRow] = api.list("/v1/tasks", framework_id=framework_id, task_id=task_id)
    return all(row["state"] in TERMINAL_STATES for row in rows)


def find_launches(masters: Masters, task_id: str, framework_id: str) -> list[TaskRow]:
    """Return all launches with this task id, latest first. Any framework can reuse an id."""
    found: list[TaskRow] = _list(
        masters, "/v1/tasks", framework_id=framework_id, task_id=task_id, completed=True
    )
    if not found:
        where = f" in framework {framework_id}" if framework_id else ""
        raise Failed(f"no task {task_id!r} is known{where}; see: trimast tasks --completed")
    return sorted(found, key=lambda row: int(row["fence"]), reverse=True)


def _list(masters: Masters, path: str, **query: object) -> list[Any]:
    with cli_errors(), masters.api() as api:
        return list(api.list(path, **query))


def format_framework_ids(rows: list[TaskRow]) -> str:
    return ", ".join(dict.fromkeys(row["framework_id"] for row in rows))
