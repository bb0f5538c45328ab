"""Reads the output of a job through the command line and the HTTP API."""

import json
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest
from click.testing import CliRunner, Result

from tests.harness.clients.served_cluster import ServedCluster
from trimast.auth.principal import Principal
from trimast.cli.errors import Failed, cli_errors
from trimast.cli.job.commands import job as job_commands
from trimast.jobs import ClusterError, Job, JobFailed
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId, JobName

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
