"""An agent's core that runs an instance of a job."""

from typing import Any

from tests.harness.agent.one_agent import AGENT, on_disk, said, started, welcomed_agent
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.events import RunTasks
from trimast.model.agent_link import RunTask
from trimast.model.ids import JOBS, TaskId, TaskKey
from trimast.model.jobs.info import run_info, task_of
from trimast.model.jobs.parser import job_from_fields

KEY = TaskKey(JOBS, TaskId("j.0.0"))


def agent_running(**fields: Any) -> Agent:
    job = job_from_fields({"name": "j", "command": "true", **fields})
    task = run_info(job, 0, 0, task_of(job, 0, 0, AGENT))
    agent = welcomed_agent()
    said(agent, RunTasks((RunTask(JOBS, task, 7, "user"),)))
    on_disk(agent)
    agent.handle(started(KEY), 0)
    on_disk(agent)
    return agent
