"""Finds where the files of a task can be read."""

from dataclasses import replace

from trimast.cli.connection import Masters
from trimast.cli.errors import Failed
from trimast.cli.task.lookup import locate_attempt, locate_task
from trimast.jobs.outputs import reader_for
from trimast.model.ids import JOBS
from trimast.output.agent_client import AgentClient, ConnectionPool
from trimast.output.protocol import Launch
from trimast.output.reader import Reader


def find_reader(
    masters: Masters, task_id: str, framework_id: str, pool: ConnectionPool | None = None
) -> tuple[Launch, Reader]:
    """Return the launch that `locate_task` finds, and its reader. Raises Failed or NotStarted."""
    try:
        row, peer = locate_task(masters, task_id, framework_id)
    except Failed:
        # The masters know the attempts of a job even after their agent was removed.
        found = locate_attempt(masters, task_id, framework_id)
        if found is None:
            raise
        job, location = found
        launch = Launch(JOBS, f"{job['name']}.{location.numbers[0]}.{location.attempt}")
        return launch, replace(reader_for(job, location, pool), launch=launch)
    launch = Launch(row["framework_id"], row["id"], row["fence"])
    agent = AgentClient(peer, pool)
    found = locate_attempt(masters, launch.task_id, launch.framework_id)
    if found is None:
        return launch, Reader(
            agent=agent, agent_id=peer.address, launch=launch, may_be_partial=True
        )
    reader = reader_for(*found, pool)
    # The location of an earlier attempt names no holder.
    return launch, replace(reader, agent=reader.agent or agent, launch=launch)
