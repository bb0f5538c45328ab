"""The rules that a role, or the whole cluster, sets for jobs; see docs/guides/roles.md."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from trimast.model.framework import ancestor_roles
from trimast.model.jobs.info import JobInfo
from trimast.model.resource_syntax import NO_QUANTITIES, Quantities, quantities_from_text
from trimast.model.resources import milli_text
from trimast.model.units import duration_ms, duration_text, parse_size_mib
from trimast.model.value import Value

CLUSTER: Final = "/"
"""Stands for the parent of all roles. It is not a valid name of a role."""
_TIME: Final = "time"
_OVERTIME_MS: Final = 15 * 60_000
"""How far a grace period may reach beyond the maximum time. A task can ignore its signal."""


class Bounds(Value):
    """Amounts of resources and a duration, as in `gpus:4;time:3d`."""

    amounts: Quantities = NO_QUANTITIES
    time_ms: int | None = None

    def __str__(self) -> str:
        if self.time_ms is None:
            return str(self.amounts)
        time = f"{_TIME}:{duration_text(self.time_ms)}"
        return f"{self.amounts};{time}" if self.amounts.each else time


NO_BOUNDS: Final = Bounds()


class JobRules(Value):
    """The rules for the jobs of a role and its sub-roles.

    Attributes:
        default: The CPUs, memory and time limit of a job that names none.
        job_max: The most that an instance, or a whole gang, may request.
        user_limit: The most that each user's jobs and frameworks may use together. It has no time.
    """

    default: Bounds = NO_BOUNDS
    job_max: Bounds = NO_BOUNDS
    user_limit: Bounds = NO_BOUNDS


NO_RULES: Final = JobRules()
RULE_NAMES: Final = JobRules.__struct_fields__


def parse_bounds(rule: str, text: str) -> Bounds:
    """Parse the value of one of the `RULE_NAMES`, or `none`. Raises ValueError."""
    parts: list[str] = []
    times_ms: list[int] = []
    for part in text.split(";"):
        name, colon, amount = map(str.strip, part.partition(":"))
        if name == _TIME:
            times_ms.append(duration_ms(amount))
        elif name in ("mem", "disk") and amount[-1:].isalpha():  # Jobs write 2G, and Mesos 2GB.
            parts.append(f"{name}:{parse_size_mib(amount)}")
        elif name or colon:
            parts.append(part)
    if len(times_ms) > 1 or 0 in times_ms:
        raise ValueError("must have at most one time, which is more than 0")
    amounts = quantities_from_text(";".join(parts)) if parts or not times_ms else NO_QUANTITIES
    if rule == "user_limit" and times_ms:
        raise ValueError("cannot have a time; set that with --job-max")
    if rule == "default" and any(
        q.name not in ("cpus", "mem") or not q.milli for q in amounts.each
    ):
        raise ValueError("can have only cpus, mem and time, each above 0")
    return Bounds(amounts, times_ms[0] if times_ms else None)


def list_rules(rules: Mapping[str, JobRules], role: str) -> list[tuple[str, JobRules]]:
    """Return the rules that apply to a role, each with its scope, nearest first."""
    scopes = (role, *ancestor_roles(role), CLUSTER)
    return [(scope, rules[scope]) for scope in scopes if scope in rules]


def list_limiting_scopes(rules: Mapping[str, JobRules], role: str) -> list[str]:
    """Return the scopes whose `user_limit` counts the work in a role."""
    return [scope for scope, each in list_rules(rules, role) if each.user_limit != NO_BOUNDS]


def describe_scope(scope: str) -> str:
    return "the cluster" if scope == CLUSTER else f"role {scope}"


def find_defaults(rules: Mapping[str, JobRules], job: JobInfo) -> dict[str, Any]:
    """Return the fields that a job gets unless it names them. No default exceeds a maximum."""
    applying = [each for _, each in list_rules(rules, job.policy.role)]
    defaults: dict[str, Any] = {}
    fields = {"cpus": "cpus"}
    # Any way of naming memory gives a job a limit.
    if ("mem", None) in job.run.template.limits:
        fields["mem"] = "memory"
    for name, field in fields.items():
        given = (each.default.amounts.milli(name) for each in applying)
        maxima = list(filter(None, (each.job_max.amounts.milli(name) for each in applying)))
        if milli := next(filter(None, given), None):
            defaults[field] = min([milli, *maxima]) / 1000
        elif maxima and name == "mem":
            defaults["memory_limit"] = min(maxima) / 1000
    times_ms = [each.job_max.time_ms for each in applying if each.job_max.time_ms]
    times_ms += [each.default.time_ms for each in applying if each.default.time_ms][:1]
    if times_ms and not job.policy.is_service:
        defaults["time_limit"] = duration_text(min(times_ms))
    return defaults


def validate_time_limit(rules: Mapping[str, JobRules], job: JobInfo) -> str | None:
    """Return the maximum time that a job exceeds, or None. Rules on resources are ignored."""
    times = {
        scope: JobRules(job_max=Bounds(time_ms=each.job_max.time_ms))
        for scope, each in list_rules(rules, job.policy.role)
    }
    return validate_job_rules(times, job)


def validate_job_rules(rules: Mapping[str, JobRules], job: JobInfo) -> str | None:
    """Return the rule under which a job can never start, or None."""
    for scope, each in list_rules(rules, job.policy.role):
        for option, bounds in (("--job-max", each.job_max), ("--user-limit", each.user_limit)):
            if excess := next(_find_excesses(job, bounds), None):
                return f"it has {excess}, but {describe_scope(scope)} has {option} '{bounds}'"
    return None


def _find_excesses(job: JobInfo, bounds: Bounds) -> Iterator[str]:
    template = job.run.template
    for bound in bounds.amounts.each:
        milli = template.resources.amounts.scalar_milli(bound.name)
        if bound.name == "mem":
            milli = max(milli, dict(template.limits).get("mem") or 0)
        milli *= job.min_started
        if milli > bound.milli:
            yield f"{bound.name}:{milli_text(milli)}"
    if bounds.time_ms is None or job.policy.is_service or job.is_exempt_from_time_max:
        return
    grace_ms = template.kill_grace_ms or 0
    if job.time_limit_ms is None:
        yield "no time limit"
    elif job.time_limit_ms > bounds.time_ms:
        yield f"{_TIME}:{duration_text(job.time_limit_ms)}"
    elif job.time_limit_ms + grace_ms > bounds.time_ms + _OVERTIME_MS:
        yield f"a kill_grace of {duration_text(grace_ms)} after its time limit"
