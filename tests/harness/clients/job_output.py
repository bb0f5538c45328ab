"""Stores the output of a job, and reads it through the command line and the HTTP API."""

import json
import threading
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest
from click.testing import CliRunner, Result
from msgspec.structs import replace

from tests.harness.clients.served_cluster import ServedCluster
from trimast.agent.results.transfer import Transfer
from trimast.auth.principal import Principal
from trimast.cli.errors import Failed, cli_errors
from trimast.cli.job.commands import job as job_commands
from trimast.jobs import ClusterError, Job, JobFailed
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.jobs.results import Upload
from trimast.model.status_update import RunSummary
from trimast.model.task_lifecycle import TaskState

JOB, NAME = Job("job"), JobName("job")
A1, A2 = AgentId("a1"), AgentId("a2")


def run(*arguments: str | Path) -> Result:
    """Run `trimast job ...`. An expected error is its message on stderr."""
    result = CliRunner().invoke(job_commands, list(map(str, arguments)))
    if isinstance(result.exception, JobFailed | ClusterError):
        with pytest.raises(Failed) as converted, cli_errors():
            raise result.exception
        result.stderr_bytes += str(converted.value).encode()
    return result


EVE = Principal(IdentityKind.USER, "eve", Grant(Level.DEVELOPER))


def get(served: ServedCluster, route: str, **query: object) -> Any:
    """Return the body of a master's response, decoded if it is JSON."""
    try:
        response = urlopen(f"http://{served.address}{route}?{urlencode(query)}", timeout=20)
    except HTTPError as error:
        response = error
    with response:
        is_json = response.headers.get_content_type() == "application/json"
        return json.load(response) if is_json else response.read()


def finish_stored(
    served: ServedCluster,
    task_id: str,
    state: TaskState = TaskState.FINISHED,
    *,
    is_kept: bool = False,
) -> None:
    """Let a task write its id, upload it, and exit. Its sandbox is then deleted, unless kept."""
    agent_id = served.agent_of(task_id)
    sandbox = served.write(task_id, stdout=f"{task_id}\n", a=task_id, scratch="x")
    [plan] = [each.results for each in served.core.started if each.task.task_id == task_id]
    assert plan is not None
    Transfer(plan, sandbox, (), threading.Lock()).run()
    report = served.core.ended(TaskId(task_id), state, agent_id)
    served.core.report_from(agent_id, replace(report, summary=RunSummary(upload=Upload.STORED)))
    served.core.wait(30)
    if not is_kept:
        served.collect_garbage(agent_id, sandbox)
