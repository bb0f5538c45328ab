"""Formats the report of a job, for the terminal and for notebooks."""

from collections.abc import Iterator, Sequence
from typing import Final, Literal

from trimast.model.jobs.choices import EARLIER_MAX
from trimast.model.jobs.items import label_instance
from trimast.model.strings import pluralize
from trimast.model.units import format_elapsed
from trimast.net.client.responses import (
    AgentCount,
    AttemptRow,
    FailureGroup,
    JobReport,
    JobRow,
    Straggler,
    Timing,
    VersionRow,
)

_ITEM_CHARS_SHOWN: Final = 200
_State = Literal["healthy", "done", "running", "unreachable", "waiting", "failed", "cancelled"]
_STATES: Final[tuple[_State, ...]] = (
    "done",
    "running",
    "unreachable",
    "waiting",
    "failed",
    "cancelled",
)


def describe_instances(job: JobRow) -> str:
    """Return the counts of a job's instances, such as "4 instances: 3 done, 1 running, ..."."""
    total = pluralize(job["count"], "instance")
    states: tuple[_State, ...] = _STATES
    if job["is_service"]:
        states = ("healthy", "running", "unreachable", "waiting")
    counts = (f"{job[s]} {s}" for s in states if job[s] or s not in ("unreachable", "cancelled"))
    return f"{total}: {', '.join(counts)}"


def describe_time_left(timing: Timing) -> str:
    """Return a phrase such as "about 2m10s left", or "" if there is no estimate."""
    left_ms = timing["left_ms"]
    if left_ms is None:
        return ""
    return f"about {format_elapsed(max(1_000, left_ms))} left"


def describe_group(name: str, group: FailureGroup) -> str:
    """Return a line such as "18 x exit 1: No space left on device (all on node2; example: a.7)"."""
    if group["reason"] == "exited":
        cause = [f"exit {group['exit_code']}", group["last_error_line"]]
    elif group["reason"] == "signalled":
        cause = [group["message"] or f"signal {group['signal']}", group["last_error_line"]]
    else:
        cause = [group["reason"].replace("_", " "), group["message"]]
    agent = group["agents"][0]
    total = group["count"] + group["retried"]
    if group["agent_count"] > 1:
        where = f"on {group['agent_count']} agents"
    elif total > 1:
        where = f"all on {_name_agent(agent)}"
    else:
        where = f"on {_name_agent(agent)}"
    retried = ""
    if group["retried"]:
        if group["count"]:
            retried = f"; {group['retried']} more were retried"
        else:
            retried = "; retried"
    notes = f"{where}{retried}; example: {name}.{group['number']}"
    if group["item"] not in ("", str(group["number"])):
        notes += f", item {group['item'][:_ITEM_CHARS_SHOWN]}"
        if len(group["item"]) > _ITEM_CHARS_SHOWN:
            notes += "..."
    return f"{group['count'] or total} x {': '.join(filter(None, cause))} ({notes})"


def describe_report(job: JobRow, report: JobReport) -> Iterator[tuple[str, str]]:
    """Yield the topic and the text of each line of a report."""
    name = job["name"]
    timing = report["timing"]
    durations = report["durations"]
    if not (job["is_service"] or job["is_cron"]):
        parts = [f"{format_elapsed(timing['elapsed_ms'])} elapsed"]
        if timing["queued_ms"] >= 1_000:
            parts.append(f"{format_elapsed(timing['queued_ms'])} of it queued")
        if job["count"] > 1 and timing["per_second"]:
            parts.append(_format_rate(timing["per_second"]))
        if time_left := describe_time_left(timing):
            parts.append(time_left)
        yield "time", ", ".join(parts)
    if durations and job["count"] > 1:
        figures = (
            f"min {format_elapsed(durations['min_ms'])}",
            f"median {format_elapsed(durations['median_ms'])}",
            f"p95 {format_elapsed(durations['p95_ms'])}",
            f"max {format_elapsed(durations['max_ms'])}",
        )
        yield "durations", ", ".join(figures)
        for straggler in durations["stragglers"]:
            verb = "has run" if straggler["is_running"] else "took"
            took = format_elapsed(straggler["run_ms"])
            label = label_instance(name, straggler["number"], straggler.get("item", ""))
            yield "slow", f"{label} {verb} {took} on {_name_agent(straggler)}"
        if durations.get("has_more_stragglers"):
            yield "slow", f"and more; see: trimast job attempts {name}"
    for hint in report["sizing"]["hints"]:
        yield "sizing", hint
    for line in describe_failures(name, report):
        yield "failures", line


def describe_failures(name: str, report: JobReport, *, with_retried: bool = True) -> Iterator[str]:
    """Yield a line for each group of failures, and one about the groups that the report lacks."""
    groups = report["failure_groups"]
    for group in groups:
        if group["count"] or with_retried:
            yield describe_group(name, group)
    if omitted := report.get("failure_group_count", len(groups)) - len(groups):
        yield f"and {pluralize(omitted, 'more group')}; see: trimast job attempts {name}"


def describe_version_failures(version: VersionRow) -> Iterator[str]:
    """Yield the number of failures of a service's version, and the causes of the last ones."""
    if not version["failure_count"]:
        return
    yield f"{pluralize(version['failure_count'], 'attempt')} of version {version['version']} failed"
    task_ids = {
        ": ".join(filter(None, (row["message"], row["last_error_line"]))): row["task_id"]
        for row in version["failures"]
    }
    for cause, task_id in task_ids.items():
        yield f"{cause} (see: trimast task logs {task_id})"


def validate_all_attempts(rows: Sequence[AttemptRow]) -> str | None:
    """Return a warning if the masters may have dropped some of a job's attempts."""
    if not any(row["may_lack_earlier"] for row in rows):
        return None
    return (
        "earlier attempts may be missing: the masters keep the latest attempt of each instance, "
        f"and {EARLIER_MAX} others while the job is listed"
    )


def _format_rate(per_second: float) -> str:
    if per_second >= 1:
        return f"{per_second:g} a second"
    if per_second >= 1 / 60:
        return f"{per_second * 60:.3g} a minute"
    return f"{per_second * 3600:.3g} an hour"


def _name_agent(row: AgentCount | Straggler) -> str:
    if name := row.get("agent_name", row["hostname"]):
        return f"agent {row['agent_id']} at {name}"
    return f"agent {row['agent_id']}"


def advise_retry(job: JobRow) -> str:
    """Return the command that repeats the failed instances of a job with a fix, or ""."""
    if not job["failed"] or job["is_service"] or job["calls"]:
        return ""
    advice = f"after a fix, rerun what has failed: trimast job retry {job['name']} --update"
    if job["has_checkpoints"]:
        advice += "; if it cannot load its checkpoint, pass --from-attempt NUMBER or --fresh"
    return advice
