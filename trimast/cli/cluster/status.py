"""`trimast status`: shows whether a cluster is healthy, and how to fix each problem."""

import asyncio
import json
from collections.abc import Iterator, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

import aiohttp
import click
import msgspec

from trimast.cli.cluster.diagnosis import Diagnosis, best_informed, describe_expiry, diagnose
from trimast.cli.cluster.masters import master_rows
from trimast.cli.connection import Masters, masters_options, resolve_masters
from trimast.cli.errors import Failed, LeaderMissing, run_async
from trimast.cli.output import format_duration, json_option
from trimast.model.status import (
    CLUSTER_STATUS_PATH,
    MASTER_STATUS_PATH,
    BackupSummary,
    ClusterSummary,
    JobSummary,
    MasterStatus,
)
from trimast.model.strings import printable
from trimast.net.http_peer import HttpPeer, detail_in
from trimast.process.clock import wall_ms

RESPONSE_TIMEOUT_S: Final = 5.0


class RequestFailed(Exception):
    """A master or an agent did not respond with status 200. The message gives the reason."""


@click.command()
@click.argument("job", required=False, metavar="")
@masters_options
@json_option
def status(
    job: str | None, master: str | None, directory: Path | None, timeout_s: float, as_json: bool
) -> int:
    """Show the health of the cluster, and the command that fixes each problem.

    This works without a leader. The exit code is 0 if the cluster is healthy, 1 if it has a
    problem, and 3 if it has no leader.
    """
    if job is not None:
        raise click.UsageError(f"this shows the cluster; did you mean `trimast job show {job}`?")
    masters = resolve_masters(master, directory, timeout_s)
    try:
        diagnosis = run_async(lambda: examine(masters))
    except Failed as error:
        if as_json:  # Scripts get a document in any case.
            problem = {"problem": error.message, "remedy": "start the masters: trimast start"}
            unknown = {"healthy": False, "quorum": False, "failure_tolerance": 0, "leader": None}
            print(json.dumps({**unknown, "problems": [problem]}, indent=2))
        raise
    if as_json:
        print(json.dumps(diagnosis_to_json(diagnosis), indent=2))
    else:
        print("\n".join(map(printable, format_diagnosis(diagnosis, wall_ms()))))
    if diagnosis.healthy:
        return 0
    return Failed.exit_code if diagnosis.quorum else LeaderMissing.exit_code


async def examine(masters: Masters) -> Diagnosis:
    """Ask all masters for their reports. Raises Failed if none of them sends one."""
    rows = await master_rows(masters)
    peers = [masters.master_at(row["http"]) for row in rows if row["state"] != "unreachable"]
    async with aiohttp.ClientSession() as session:
        results = await asyncio.gather(*(_report(session, peer) for peer in peers))
        now_ms = wall_ms()
        reports = {each.id: each for each in results if isinstance(each, MasterStatus)}
        if not reports:
            if results:
                raise Failed(f"no master reports its status: {results[0]}")
            raise LeaderMissing(
                f"no master responds at {', '.join(masters.addresses)}. Run `trimast start` on "
                "their machines, or `trimast init --restore FILE` if their disks are lost"
            )
        try:
            best = peers[results.index(best_informed(reports))]
            body = await fetch(session, best, CLUSTER_STATUS_PATH)
            summary = msgspec.json.decode(body, type=ClusterSummary)
        except (RequestFailed, msgspec.DecodeError):
            summary = None
    return diagnose(reports, summary, now_ms)


async def _report(session: aiohttp.ClientSession, peer: HttpPeer) -> MasterStatus | Exception:
    try:
        body = await fetch(session, peer, MASTER_STATUS_PATH)
        return msgspec.json.decode(body, type=MasterStatus)
    except (RequestFailed, msgspec.DecodeError) as error:
        return error


async def fetch(session: aiohttp.ClientSession, peer: HttpPeer, path: str) -> bytes:
    """Return the body of the response to a GET request, or raise RequestFailed."""
    timeout = aiohttp.ClientTimeout(connect=RESPONSE_TIMEOUT_S, sock_read=RESPONSE_TIMEOUT_S)
    try:
        async with session.get(peer.url(path), timeout=timeout, **peer.options) as response:
            body = await response.read()
    except (aiohttp.ClientError, OSError, TimeoutError) as error:
        raise RequestFailed(f"{peer}: {str(error) or 'timeout'}") from error
    if response.status != 200:
        raise RequestFailed(f"{peer}: {detail_in(body)}")
    return body


def diagnosis_to_json(diagnosis: Diagnosis) -> dict[str, Any]:
    """Return the document of `--json`, in which the parts of the summary are at the top level."""
    document = asdict(diagnosis)
    summary = document.pop("summary") or dict.fromkeys(ClusterSummary.__match_args__)
    return document | summary


def format_diagnosis(diagnosis: Diagnosis, now_ms: int) -> Iterator[str]:
    """Yield the lines of the output for people."""
    count = len(diagnosis.problems)
    verdict = "is healthy" if diagnosis.healthy else f"has {count} problem{'s' * (count > 1)}"
    yield f"Cluster {diagnosis.cluster} {verdict}."
    yield ""
    for title, text in _facts(diagnosis, now_ms):
        yield f"{title:<14}{text}"
    for each in diagnosis.problems:
        yield ""
        yield f"Problem: {each.problem}"
        yield f"    Fix: {each.remedy}"


def _facts(diagnosis: Diagnosis, now_ms: int) -> Iterator[tuple[str, str]]:
    masters, summary = diagnosis.masters, diagnosis.summary
    healthy = f"{sum(each.healthy for each in masters)} of {len(masters)} masters healthy"
    if diagnosis.quorum:
        tolerance = f"failure tolerance {diagnosis.failure_tolerance}"
        yield "Quorum", f"{healthy}, {tolerance}, leader {diagnosis.leader}"
    else:
        yield "Quorum", "lost: no leader. Running tasks continue, but nothing starts"
    id_width, http_width = (max(len(getattr(m, name)) for m in masters) for name in ("id", "http"))
    for each in masters:
        line = f"{each.id:<{id_width}}  {each.http:<{http_width}}  {each.state:<11}"
        yield "", f"{line}  {each.version or ''}".rstrip()
    yield "Versions", ", ".join(f"{name} ({n})" for name, n in sorted(diagnosis.versions.items()))
    if summary is None:
        yield "Agents, jobs", "unknown until a master leads"
    else:
        yield "Agents", _format_counts(summary.agents.states)
        yield "Jobs", _format_jobs(summary.jobs)
        yield "Last backup", _format_backup(summary.backup, now_ms)
    certificate = diagnosis.next_certificate
    if certificate is None:
        yield "Certificates", "none"
    else:
        yield "Certificates", f"that of {certificate.name} {describe_expiry(certificate, now_ms)}"


def _format_counts(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{n} {name}" for name, n in sorted(counts.items())) or "none"


def _format_jobs(jobs: JobSummary) -> str:
    longest = jobs.longest_waiting
    since = "" if longest is None else f" ({longest.name} for {format_duration(longest.waited_ms)})"
    return (
        f"{jobs.running} running, {jobs.waiting} waiting{since}, "
        f"{sum(jobs.failing_counts.values())} failing; "
        f"instances: {jobs.instances_running} running, {jobs.instances_waiting} waiting"
    )


def _format_backup(backup: BackupSummary, now_ms: int) -> str:
    if backup.made_at_ms is None:
        return "none yet" if backup.interval_ms else "none, and none is scheduled"
    where = f"{backup.path} on {backup.made_by}" if backup.path else "fetched by a user"
    return f"{format_duration(now_ms - backup.made_at_ms)} ago, {where}"
