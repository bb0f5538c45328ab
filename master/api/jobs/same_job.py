"""Recognizes a stored job in a submission from another clone or machine.

This happens before the commit, so the registry still compares jobs for plain equality.
"""

import re
from typing import Final

from msgspec.structs import replace

from trimast.master.api.jobs.parser import keep_stored_grace, keep_stored_strategy
from trimast.master.registry.jobs.records import JobRecord
from trimast.model.command import CommandInfo
from trimast.model.jobs.choices import SLURM_GRACE_S, SLURM_REQUEUE
from trimast.model.jobs.context import CONTEXT_VARIABLE
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.provenance import find_content_digest
from trimast.model.jobs.sandbox_paths import PLACEHOLDER_LIST

_MACHINE_VARIABLES: Final = (
    CONTEXT_VARIABLE,
    SLURM_GRACE_S,
    SLURM_REQUEUE,
    "SLURM_SUBMIT_HOST",
    "TRIMAST_PIPES",
    "TRIMAST_SLURM_RUNTIME",
)
"""The variables that depend on the user's machine, or on the client that is installed there."""
_PACK_NAME: Final = re.compile(r"files-[0-9]+\.tar|files\.tar\.gz")


async def match_stored_job(job: JobInfo, known: JobRecord, document: str) -> JobInfo:
    """Return a parsed job with the stored parts from which it differs only in appearance."""
    for stored in filter(None, (known.rejected, known.info)):
        job = _keep_stored_command(job, stored)
    job = await keep_stored_grace(job, known.info, document)
    return await keep_stored_strategy(job, known.info, document)


def _keep_stored_command(job: JobInfo, stored: JobInfo) -> JobInfo:
    """Return a job with the stored command, if only its context, times or placeholders differ."""
    digest = find_content_digest(job.provenance)
    has_same_files = bool(digest) and digest == find_content_digest(stored.provenance)
    command = stored.run.template.command
    submitted = _reduce(job.run.template.command, drops_packs=has_same_files)
    if submitted != _reduce(command, drops_packs=has_same_files):
        return job
    kept = job.with_run(template=replace(job.run.template, command=command))
    # A job that differs in another way is a new version, which gets the files that were sent.
    comparable = kept.with_run(variables_digest=stored.run.variables_digest)
    return kept if comparable.runs_like(stored) else job


def _reduce(command: CommandInfo, *, drops_packs: bool) -> CommandInfo:
    variables = (pair for pair in command.environment if pair[0] not in _MACHINE_VARIABLES)
    uris = tuple(uri for uri in command.uris if uri.path != PLACEHOLDER_LIST)
    if drops_packs:
        uris = tuple(uri for uri in uris if not (uri.is_stored and _PACK_NAME.fullmatch(uri.path)))
    return replace(command, environment=tuple(sorted(variables)), uris=uris)
