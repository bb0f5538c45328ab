"""Finds a task by its id, and its agent."""

import re
from typing import Final

import click

from trimast.cli.connection import Masters
from trimast.cli.errors import Failed, cli_errors
from trimast.cli.output import Row
from trimast.jobs.locations import locate
from trimast.model.ids import JobName
from trimast.model.jobs.choices import COUNT_MAX
from trimast.model.jobs.info import JOBS, task_id_of
from trimast.model.task_lifecycle import TERMINAL_STATES
from trimast.net.api_client import WAIT_MS
from trimast.net.errors import NotFound
from trimast.net.http_peer import HttpPeer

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


def locate_task(masters: Masters, task_id: str, framework_id: str) -> tuple[Row, HttpPeer]:
    """Return the task's latest launch and its agent. Raises Failed or NotStarted.

    Args:
        task_id: a task id, or a job instance such as `sweep.3`, meaning its latest task.
    """
    try:
        launches = find_launches(masters, task_id, framework_id)
    except Failed:
        location = _locate_instance(masters, task_id) if framework_id in {"", JOBS} else None
        if location is None:
            raise
        return location
    row = launches[0]
    if len({each["framework_id"] for each in launches}) > 1:
        click.echo(
            f"trimast: several frameworks have a task {task_id}; showing the latest. "
            f"Choose another with --framework: {format_framework_ids(launches[1:])}",
            err=True,
        )
    return row, _agent_of(masters, task_id, row["agent_id"])


def _locate_instance(masters: Masters, text: str) -> tuple[Row, HttpPeer] | None:
    """Locate the latest task of an instance, or the task of the attempt that `text` names.

    Raises:
        NotStarted: the instance has never run.
    """
    parsed = _INSTANCE.fullmatch(text)
    if parsed is None or int(parsed[2]) >= COUNT_MAX:
        return None
    number = int(parsed[2])
    with cli_errors(), masters.jobs() as client:
        try:
            found = locate(client, parsed[1], number)
        except NotFound:
            return None
        name, latest = JobName(found.job["name"]), next(iter(found.locations), None)
        agents = {} if latest is None else {latest.attempt: latest.agent_id}
        attempt = int(parsed[3]) if parsed[3] else next(iter(agents), None)
        if attempt not in agents:
            agents = {row["attempt"]: row["agent_id"] for row in client.attempts(name, number)}
    if attempt is None or attempt not in agents:
        if latest is not None and latest.state == "waiting":
            raise NotStarted(name, number)
        return None
    task_id = task_id_of(name, number, attempt)
    # Fence 0 selects the latest launch with this id.
    row = {"id": task_id, "framework_id": JOBS, "fence": 0}
    return row, _agent_of(masters, task_id, agents[attempt])


def _agent_of(masters: Masters, task_id: str, agent_id: str) -> HttpPeer:
    agents = _list(masters, "/v1/agents", name=agent_id)
    if not agents or not agents[0]["http"]:
        raise Failed(f"the agent of {task_id}, {agent_id!r}, is no longer registered")
    return masters.agent_at(agents[0]["http"])


def wait_for_start(masters: Masters, instance: NotStarted) -> None:
    """Wait until this instance has started or will never start."""
    with cli_errors(), masters.jobs() as client:
        for shown in client.follow(instance.job, instance.number, WAIT_MS / 1000):
            if all(row["state"] != "waiting" for row in shown["instances"]):
                return


def has_ended(masters: Masters, task_id: str, framework_id: str) -> bool:
    """Return whether a task has terminated. A task that the masters no longer list has."""
    rows = _list(masters, "/v1/tasks", framework_id=framework_id, task_id=task_id)
    return all(row["state"] in TERMINAL_STATES for row in rows)


def find_launches(masters: Masters, task_id: str, framework_id: str) -> list[Row]:
    """Return all launches with this task id, latest first. Any framework can reuse an id."""
    found = _list(masters, "/v1/tasks", framework_id=framework_id, task_id=task_id, completed=True)
    if not found:
        where = f" in framework {framework_id}" if framework_id else ""
        raise Failed(f"no task {task_id!r} is known{where}; see: trimast tasks --completed")
    return sorted(found, key=lambda row: int(row["fence"]), reverse=True)


def _list(masters: Masters, path: str, **query: object) -> list[Row]:
    with cli_errors(), masters.api() as api:
        return list(api.list(path, **query))


def format_framework_ids(rows: list[Row]) -> str:
    return ", ".join(dict.fromkeys(row["framework_id"] for row in rows))
