"""Puts the report of a job into words, for the terminal and for notebooks."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from trimast.model.strings import pluralize
from trimast.model.units import format_elapsed

Document = Mapping[str, Any]
_STATES: Final = ("done", "running", "unreachable", "waiting", "failed", "cancelled")


def describe_instances(job: Document) -> str:
    """Return the counts of a job's instances, such as "4 instances: 3 done, 1 running, ..."."""
    total = pluralize(job["count"], "instance")
    states: tuple[str, ...] = _STATES
    if job["is_service"]:
        states = ("healthy", "running", "unreachable", "waiting")
    counts = (f"{job[s]} {s}" for s in states if job[s] or s not in ("unreachable", "cancelled"))
    return f"{total}: {', '.join(counts)}"


def describe_time_left(timing: Document) -> str:
    """Return a phrase such as "about 2m10s left", or "" if there is no estimate."""
    left_ms = timing["left_ms"]
    if left_ms is None:
        return ""
    return f"about {format_elapsed(max(1_000, left_ms))} left"


def describe_group(name: str, group: Document) -> str:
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
        notes += f", item {group['item'][:60]}"
    return f"{group['count'] or total} x {': '.join(filter(None, cause))} ({notes})"


def describe_report(job: Document, report: Document) -> Iterator[tuple[str, str]]:
    """Yield the topic and the text of each line of a report."""
    name = job["name"]
    timing = report["timing"]
    durations = report["durations"]
    if not (job["is_service"] or job["is_cron"]):
        parts = (
            f"{format_elapsed(timing['elapsed_ms'])} elapsed",
            timing["queued_ms"] >= 1_000 and f"{format_elapsed(timing['queued_ms'])} of it queued",
            job["count"] > 1 and timing["per_second"] and _format_rate(timing["per_second"]),
            describe_time_left(timing),
        )
        yield "time", ", ".join(filter(None, parts))
    if durations and job["count"] > 1:
        figures = ("min", "median", "p95", "max")
        yield "durations", ", ".join(f"{s} {format_elapsed(durations[f'{s}_ms'])}" for s in figures)
        for straggler in durations["stragglers"]:
            verb = "has run" if straggler["is_running"] else "took"
            took = format_elapsed(straggler["run_ms"])
            yield "slow", f"{name}.{straggler['number']} {verb} {took} on {_name_agent(straggler)}"
    for hint in report["sizing"]["hints"]:
        yield "sizing", hint
    for group in report["failure_groups"]:
        yield "failures", describe_group(name, group)


def _format_rate(per_second: float) -> str:
    if per_second >= 1:
        return f"{per_second:g} a second"
    if per_second >= 1 / 60:
        return f"{per_second * 60:.3g} a minute"
    return f"{per_second * 3600:.3g} an hour"


def _name_agent(row: Document) -> str:
    if row["hostname"]:
        return f"agent {row['agent_id']} at {row['hostname']}"
    return f"agent {row['agent_id']}"
