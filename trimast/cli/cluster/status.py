"""`trimast status`: shows whether a cluster is healthy, and how to fix each problem."""

import json
from collections.abc import Iterator, Mapping
from typing import Any

import click
import msgspec
from msgspec.structs import replace

from trimast.auth.certificate_errors import LOGIN_REMEDY
from trimast.auth.expiry import EXPIRING
from trimast.cli.cluster.reports import collect_reports, fetch
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, LeaderMissing, cli_errors
from trimast.cli.output import json_option
from trimast.model.autopilot import ABSENT
from trimast.model.drills import DrillStage, DrillSummary
from trimast.model.jobs.under_replication import CAUSES, Cause
from trimast.model.status import (
    CLUSTER_STATUS_PATH,
    BackupSummary,
    ClusterSummary,
    JobSummary,
    MasterStatus,
    is_only_on_master,
)
from trimast.model.strings import pluralize, printable
from trimast.model.units import format_duration
from trimast.monitoring.diagnosis import Diagnosis, best_informed, describe_expiry, diagnose
from trimast.monitoring.job_problems import list_service_notes
from trimast.monitoring.problem import NAMED_MAX, Problem, ProblemCode
from trimast.net.errors import ClusterError
from trimast.process.clock import wall_ms


@click.command()
@click.argument("job", required=False, metavar="")
@masters_options
@json_option
def status(job: str | None, target: Target, as_json: bool) -> int:
    """Show the health of the cluster, and the command that fixes each problem.

    This works without a leader. The exit code is 0 if the cluster is healthy, 1 if it has a
    problem, and 3 if it has no leader.
    """
    if job is not None:
        raise click.UsageError(f"this shows the cluster; did you mean `trimast job show {job}`?")
    masters = resolve_masters(target)
    try:
        diagnosis = examine(masters)
    except Failed as error:
        if as_json:  # Scripts get a document in any case.
            print(json.dumps(_failure_to_json(error), indent=2))
        raise
    if as_json:
        print(json.dumps(diagnosis_to_json(diagnosis), indent=2))
    else:
        print("\n".join(map(printable, format_diagnosis(diagnosis, wall_ms()))))
    if diagnosis.healthy:
        return 0
    if not diagnosis.quorum:
        return LeaderMissing.exit_code
    return Failed.exit_code


def examine(masters: Masters, *, with_messages: bool = True) -> Diagnosis:
    """Ask all masters for their reports. Raises Failed if none of them sends one."""
    with cli_errors():
        collected = collect_reports(masters)
    now_ms = wall_ms()
    reports = msgspec.convert(collected.statuses, dict[str, MasterStatus])
    if not reports:
        remedy = ""
        if masters.directory is not None:
            remedy = ". Run `trimast revive`"
        elif masters.identity is not None:
            remedy = (
                ". If they were replaced or have moved, run `trimast login --address NEW_MASTER`."
                " If they are down, run `trimast start` on their machines. Only if the whole"
                " cluster is lost, run `trimast init --restore FILE`"
            )
        raise LeaderMissing(f"no master responds at {', '.join(masters.addresses)}{remedy}")
    best = best_informed(reports)
    peer = masters.master_at(collected.addresses[best.id])
    try:
        body = fetch(peer, CLUSTER_STATUS_PATH, masters.response_timeout_s, best.id)
        summary = msgspec.json.decode(body, type=ClusterSummary)
    except ClusterError, msgspec.DecodeError:
        summary = None
    if summary is not None and not with_messages:
        failing = [job.without_message() for job in summary.jobs.failing]
        summary = replace(summary, jobs=replace(summary.jobs, failing=failing))
    is_local = masters.directory is not None
    return diagnose(reports, summary, now_ms, is_local=is_local, untrusted=collected.untrusted)


def diagnosis_to_json(diagnosis: Diagnosis) -> dict[str, Any]:
    """Return the document of `--json`, in which the parts of the summary are at the top level."""
    document: dict[str, Any] = msgspec.to_builtins(diagnosis)
    summary = document.pop("summary") or dict.fromkeys(ClusterSummary.__match_args__)
    return document | summary


def _failure_to_json(error: Failed) -> dict[str, Any]:
    """Return the document of `--json` for masters that are all down, or that refuse this login."""
    is_refused = not isinstance(error, LeaderMissing)
    remedy = LOGIN_REMEDY if is_refused else "start the masters: trimast start"
    code = ProblemCode.QUORUM_UNKNOWN if is_refused else ProblemCode.NO_LEADER
    return {
        "healthy": False,
        "quorum": False,
        "quorum_unknown": is_refused,
        "failure_tolerance": 0,
        "leader": None,
        "can_commit": False,
        "problems": [msgspec.to_builtins(Problem(code, error.message, remedy))],
    }


def format_diagnosis(diagnosis: Diagnosis, now_ms: int) -> Iterator[str]:
    """Yield the lines of the output for people."""
    if diagnosis.healthy:
        yield f"Cluster {diagnosis.cluster} is healthy."
    else:
        yield f"Cluster {diagnosis.cluster} has {pluralize(len(diagnosis.problems), 'problem')}."
    yield ""
    for title, text in _facts(diagnosis, now_ms):
        yield f"{title:<14}{text}"
    for finding in diagnosis.problems:
        yield ""
        yield f"Problem: {finding.problem}"
        yield f"    Fix: {finding.remedy}"


def _facts(diagnosis: Diagnosis, now_ms: int) -> Iterator[tuple[str, str]]:
    masters = diagnosis.masters
    summary = diagnosis.summary
    healthy_count = sum(1 for master in masters if master.healthy)
    healthy = f"{healthy_count} of {len(masters)} masters healthy"
    if diagnosis.can_commit:
        tolerance = f"failure tolerance {diagnosis.failure_tolerance}"
        yield "Quorum", f"{healthy}, {tolerance}, leader {diagnosis.leader}"
    elif diagnosis.quorum:
        yield "Quorum", f"{healthy}, writes cannot commit, leader {diagnosis.leader}"
    elif diagnosis.quorum_unknown:
        yield "Quorum", "unknown: this login does not trust enough masters"
    else:
        yield "Quorum", "lost: no leader. Running tasks continue, but nothing starts"
    id_width = max(len(master.id) for master in masters)
    http_width = max(len(master.http) for master in masters)
    for master in masters:
        line = f"{master.id:<{id_width}}  {master.http:<{http_width}}  {master.state:<11}"
        yield "", f"{line}  {master.version or ''}".rstrip()
    if not diagnosis.versions:
        return  # Only a removed master has responded, and its facts are not those of the cluster.
    if summary is not None:
        yield from _autopilot_facts(summary, now_ms)
    yield "Versions", ", ".join(f"{name} ({n})" for name, n in sorted(diagnosis.versions.items()))
    if summary is None:
        yield "Agents, jobs", "unknown until a leader is elected"
    else:
        outdated = "" if diagnosis.quorum else "as of the last leader: "
        yield "Agents", outdated + _format_counts(summary.agents.states)
        if unlimited := summary.agents.without_limits:
            yield "Limits", f"not enforced on {pluralize(unlimited, 'agent')}; see: trimast agents"
        if sharing := summary.agents.without_loopbacks:
            agents = pluralize(sharing, "agent")
            yield "Loopback", f"shared by jobs on {agents}: {summary.agents.no_loopback_reason}"
        if unprotected := summary.agents.without_disk_quotas:
            agents = pluralize(unprotected, "shared agent")
            risk = "so a user can fill the disk"
            yield "Disk quotas", f"none on {agents}, {risk}; mount the work directory with usrquota"
        yield "Jobs", outdated + _format_jobs(summary.jobs)
        for note in list_service_notes(summary):
            yield "", f"Note: {note}"
        for number, text in enumerate(_describe_results(summary)):
            yield "" if number else "Results", text
        for template in summary.stale_templates[:NAMED_MAX]:
            if not template.is_at_risk:
                yield (
                    "Templates",
                    f"Note: {template}; use a DNS name, which stays valid when masters change",
                )
        yield from _notification_facts(summary, now_ms)
        yield from _drill_facts(summary.drills, now_ms)
        yield from _backup_facts(summary.backup, now_ms)
        if uses := sum(token.uses for token in summary.master_tokens):
            yield "Tokens", f"{pluralize(uses, 'more master')} can join; see: trimast access"
    certificate = diagnosis.next_certificate
    if certificate is None:
        yield "Certificates", "none"
    else:
        yield (
            "Certificates",
            f"{certificate.name} {describe_expiry(certificate, now_ms)}",
        )
    for kind, expiry in diagnosis.expiries.items():
        if expiry is not certificate:
            yield (
                "",
                f"the {EXPIRING[kind].noun} of {expiry.name} {describe_expiry(expiry, now_ms)}",
            )


def _describe_results(summary: ClusterSummary) -> Iterator[str]:
    for scarce in summary.scarce_results:
        if scarce.cause is not Cause.UNREACHABLE:  # That is a problem.
            yield f"only one copy for {scarce.describe_jobs()}: {CAUSES[scarce.cause]}"
    if count := summary.scarce_checkpoints:
        jobs = pluralize(count, "job")
        yield f"only one copy of the checkpoints of {jobs}: {CAUSES[Cause.NO_TARGET]}"
    if summary.keeps_unknown_results:
        yield (
            "agents keep the results of jobs that the restore has lost; to delete them:"
            " trimast job forget --unknown"
        )


def _autopilot_facts(summary: ClusterSummary, now_ms: int) -> Iterator[tuple[str, str]]:
    autopilot = summary.autopilot
    if autopilot is None:
        if summary.roster:
            yield "Autopilot", "paused until there is a quorum"
        return
    # The roster keeps replaced masters for days, in case their machines return.
    spares = [
        f"{master.id} ({master.condition.replace('_', ' ')})"
        for master in autopilot.masters
        if not master.is_voter and (master.condition not in ABSENT or master.is_lost_spare)
    ]
    if spares:
        yield "Spares", ", ".join(spares)
    if autopilot.survives_zone_loss is not None:
        voters = [master for master in autopilot.masters if master.is_voter]
        zones = ", ".join(f"{voter.id} in {voter.zone or 'an unknown zone'}" for voter in voters)
        if autopilot.survives_zone_loss:
            yield "Zones", f"tolerates the loss of any one zone: {zones}"
        else:
            yield "Zones", f"losing one zone can break the quorum: {zones}"
    setting = f"on, size {autopilot.size}" if autopilot.is_on else "off"
    yield "Autopilot", f"{setting}; {autopilot.detail}"
    if decision := summary.autopilot_decision:
        age = format_duration(max(0, now_ms - decision.at_ms))
        yield "", f"last decision, {age} ago: {decision.detail}"


def _format_counts(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{n} {name}" for name, n in sorted(counts.items())) or "none"


def _format_jobs(jobs: JobSummary) -> str:
    longest = jobs.longest_waiting
    since = ""
    if longest is not None:
        since = f" ({longest.name} for {format_duration(longest.waited_ms)})"
    unspread = ""
    if jobs.unspread:
        names = ", ".join(jobs.unspread[:NAMED_MAX])
        more = ", …" if len(jobs.unspread) > NAMED_MAX else ""
        unspread = f"; services on only one agent: {names}{more}"
    return (
        f"{jobs.running} running, {jobs.waiting} waiting{since}, "
        f"{sum(jobs.failing_counts.values())} failing; "
        f"instances: {jobs.instances_running} running, {jobs.instances_waiting} waiting{unspread}"
    )


def _notification_facts(summary: ClusterSummary, now_ms: int) -> Iterator[tuple[str, str]]:
    drops = summary.dropped_notifications
    for number, drop in enumerate(drops[:NAMED_MAX]):
        age = format_duration(max(0, now_ms - drop.at_ms))
        text = f"dropped {age} ago, about job {drop.job} for {drop.recipient}: {drop.reason}"
        yield "" if number else "Notifications", text
    if len(drops) > NAMED_MAX:
        yield "", "more were dropped; see: trimast status --json"


def _drill_facts(drills: DrillSummary, now_ms: int) -> Iterator[tuple[str, str]]:
    if drills.latest is None and drills.next_at_ms is None:
        return
    proof = "never" if drills.proven is None else drills.proven.format_proof(now_ms)
    yield "Drills", f"last proven failover: {proof}"
    if drills.latest is not None and drills.latest.stage is DrillStage.SKIPPED:
        yield "", f"the last drill was skipped: {drills.latest.detail}"
    if drills.next_at_ms is not None:
        yield "", f"next drill in {format_duration(max(0, drills.next_at_ms - now_ms))}"


def _backup_facts(backup: BackupSummary, now_ms: int) -> Iterator[tuple[str, str]]:
    if backup.holders and backup.on_agents_at_ms is not None:
        age = format_duration(max(0, now_ms - backup.on_agents_at_ms))
        noun = "agent" if len(backup.holders) == 1 else "agents"
        yield "Last backup", f"{age} ago, on the {noun} {', '.join(backup.holders)}"
        if backup.made_at_ms is not None:
            yield "", _format_backup(backup, now_ms)
    else:
        yield "Last backup", _format_backup(backup, now_ms)
        if is_only_on_master(backup.path):
            yield "", "Note: it is only on that master's disk; see backup_store in trimast config"
    if backup.lacks_authentication:
        yield "", "Note: backups are not authenticated until you run: trimast backup --new-key"


def _format_backup(backup: BackupSummary, now_ms: int) -> str:
    if backup.made_at_ms is None:
        if backup.interval_ms:
            return "none yet"
        return "none, and none is scheduled"
    age = format_duration(now_ms - backup.made_at_ms)
    if is_only_on_master(backup.path):
        return f"{age} ago, {backup.path} on {backup.made_by}"
    if backup.path:
        return f"{age} ago, {backup.path}"
    return f"{age} ago, fetched by a user"
