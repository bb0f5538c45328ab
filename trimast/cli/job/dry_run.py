"""`--dry-run`: prepares a job as a submission does, and prints it instead of sending anything."""

import json
import os
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from trimast.cli.connection import Masters
from trimast.cli.errors import InvalidUsage, cli_errors
from trimast.jobs.api import JobApi
from trimast.jobs.environments.summary_text import describe_summary
from trimast.jobs.request import JobRequest
from trimast.model.jobs.bodies import unpack_job
from trimast.model.jobs.variables import INHERITED_FIELD
from trimast.model.strings import printable
from trimast.net.client.api_client import ApiClient, Document
from trimast.net.client.uploads import Upload
from trimast.net.errors import ClusterError, NotFound
lazy from trimast.model.jobs.parser import job_from_fields

LOOKUP_TIMEOUT_S: Final = 2.0


class _ReadOnlyClient(ApiClient):
    """Forwards queries and discards uploads. It has no address to which it could write."""

    def __init__(self, api: ApiClient) -> None:
        super().__init__([], 0)
        self._api = api

    def get(self, path: str, /, **query: Any) -> Document:
        return self._api.get(path, **query)

    def query(self, path: str, body: Document, /, **query: Any) -> Document:
        return self._api.query(path, body, **query)

    def upload_all(
        self, uploads: Sequence[Upload], on_progress: Callable[[int], None] = lambda _bytes: None
    ) -> None:
        pass


def print_dry_run(masters: Masters, request: JobRequest) -> None:
    """Print the summary of a job, all its files and packages, and the job itself. Raises Failed."""
    with cli_errors(), masters.api() as api:
        job, summary = JobApi(_ReadOnlyClient(api)).prepare(request)
        _check_job(job)
        target = _describe_target(JobApi(api.limited_to(LOOKUP_TIMEOUT_S)), job)
    lines = [
        "dry run: nothing is uploaded or submitted",
        f"cluster: {masters.name or ','.join(masters.addresses)}; {target}",
        *describe_summary(summary, limit=None),
    ]
    if summary.files:
        lines += ["", "files to send:", *(f"  {file.name}" for file in summary.files)]
    if summary.packages:
        lines += ["", "packages to install:", *(f"  {package}" for package in summary.packages)]
    # The variables of the shell may hold secrets, and this output is likely to be shared.
    if request.inherits_environment:
        job["env"] = dict.fromkeys(job["env"], "(inherited)") | dict(request.env)
    if inherited := job.get(INHERITED_FIELD):
        job[INHERITED_FIELD] = dict.fromkeys(inherited, "(inherited)")
    if not request.inherits_environment:  # These come from `send` lines.
        for name in (job.get("env", {}).keys() & os.environ.keys()) - request.env.keys():
            job["env"][name] = "(inherited)"
    print("\n".join(map(printable, lines)))
    print(f"\njob:\n{json.dumps(job, indent=2)}")


def _check_job(job: Mapping[str, Any]) -> None:
    """Raise InvalidUsage for a job that the masters could not parse."""
    try:
        job_from_fields(unpack_job(json.loads(json.dumps(job))))
    except ValueError as error:
        raise InvalidUsage(str(error)) from None


def _describe_target(client: JobApi, job: Mapping[str, Any]) -> str:
    name = job["name"]
    try:
        existing = client.show(name)["job"]
    except NotFound:
        return f"{name} would be a new job"
    except ClusterError as error:
        return f"cannot tell whether {name} exists: {error}"
    if job.get("replace"):
        return f"{name} would replace the job of that name"
    return f"{name} exists already, and is {existing['state']}"
