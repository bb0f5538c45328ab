"""Explains why the instances of a job are waiting, and when a cron job runs."""

from collections.abc import Callable, Iterator, Sequence

from msgspec import Struct

from trimast.master.leader.liveness.availability import (
    CONDITIONS,
    UNAVAILABILITY_NAMES,
    Unavailability,
)
from trimast.master.leader.liveness.states import Condition
from trimast.master.leader.scheduler.agent_survey import NAMED_MAX, AgentSurvey
from trimast.master.leader.scheduler.feasibility import UnschedulableReason
from trimast.master.leader.scheduler.room import Room
from trimast.master.registry.job_commands.cron import EARLIER_RUN, format_utc_time
from trimast.master.registry.jobs.images import awaits_digest
from trimast.master.registry.jobs.records import CronState, JobRecord
from trimast.model.gpu_shares import GPU_MILLI, gpus_of, share_in
from trimast.model.ids import AgentId
from trimast.model.jobs.info import JobInfo, UpdatePace
from trimast.model.ports import PORTS, number_of_ports
from trimast.model.resource_kind import kinds_in
from trimast.model.resources import Resources, milli_text
from trimast.model.status import BRAKE_REMEDY
from trimast.model.strings import pluralize
from trimast.model.units import duration_text, format_clock, format_duration, format_timestamp

HolderOf = Callable[[AgentId, str], str]


class Queue(Struct, frozen=True):
    """The state of the queue from the point of view of one job.

    Attributes:
        jobs_ahead, instances_ahead: Waiting work of the same role that is served first.
        has_more_ahead: Whether these two numbers cover only the head of a long queue.
        waits_for: The dependencies that have not finished.
        reserved: The agents that are reserved for the job.
        expected_start: A sentence on when it starts there, or "".
        next_try_ms: The wall-clock time of the first retry, if all waiting instances back off.
        unreachable: The number of running instances on unreachable agents.
        replaced_at_ms: The wall-clock time at which the first of those is replaced, if ever.
        overdue: The number of instances on absent agents that wait for room for a successor.
        is_braked: Whether the brake holds the replacement of instances on unresponsive agents.
        update_waits: Whether a rolling update is blocked because no new instance fits.
        fails_at_ms: The wall-clock time at which a rollout fails without progress, if ever.
        limits: Descriptions of the quotas that keep the job from starting.
        to_restart: The number of service instances that still have to be restarted.
        prefetched: The number of instances that are prefetched on agents.
        has_postponed: Whether instances wait on their agents after a transient error.
        avoided: The agents that all waiting instances avoid until `avoided_until_ms`.
        pools: What the pools do for the job.
        can_grow: Whether pools can add enough machines for the job to start.
        is_early: Whether its `begin` has yet to come.
    """

    jobs_ahead: int
    instances_ahead: int
    waits_for: tuple[str, ...] = ()
    reserved: tuple[AgentId, ...] = ()
    expected_start: str = ""
    next_try_ms: int | None = None
    has_more_ahead: bool = False
    update_waits: bool = False
    unreachable: int = 0
    replaced_at_ms: int | None = None
    limits: tuple[str, ...] = ()
    overdue: int = 0
    to_restart: int = 0
    prefetched: int = 0
    has_postponed: bool = False
    avoided: frozenset[AgentId] = frozenset()
    avoided_until_ms: int = 0
    is_braked: bool = False
    pools: tuple[str, ...] = ()
    can_grow: bool = False
    fails_at_ms: int | None = None
    is_early: bool = False


def describe_needs(job: JobInfo) -> str:
    """Return the resources and ports that each instance needs."""
    ports = f" and {pluralize(job.run.ports, 'port')}" if job.run.ports else ""
    whole = " and all the rest of its agent" if job.policy.is_exclusive else ""
    return f"{job.run.template.resources}{ports}{whole}"


def explain(
    job: JobRecord,
    running: int,
    retrying: int,
    survey: AgentSurvey,
    queue: Queue,
    holder_of: HolderOf = lambda _agent_id, _name: "",
) -> Iterator[str]:
    """Yield the lines of the explanation, the most important one first.

    Args:
        holder_of: Describes the largest user of a resource on an agent, or returns "".
    """
    name = job.info.name
    info = job.info
    waiting = 0 if job.cancelled else job.unstarted + retrying
    away = f"{queue.unreachable} unreachable, " if queue.unreachable else ""
    yield (
        f"{name}: {running - queue.unreachable} of {pluralize(job.number_wanted, 'instance')} "
        f"running, {away}{waiting + queue.prefetched} waiting; each needs "
        f"{describe_needs(info)}"
    )
    if queue.is_braked:
        yield "  instances are not replaced: the brake is engaged, as most agents are unresponsive"
        yield f"  {BRAKE_REMEDY}"
    elif info.run.claims and (queue.unreachable or queue.replaced_at_ms is not None):
        yield "  unreachable instances are not replaced elsewhere, because they have volumes"
    elif queue.overdue:
        yield (
            f"  {pluralize(queue.overdue, 'instance')} on absent agents will be replaced when there"
            " is room, or continue if the agents return first"
        )
    elif queue.replaced_at_ms is not None:
        yield f"  unreachable instances will be replaced after {format_clock(queue.replaced_at_ms)}"
        if info.run.checkpoint or info.policy.input_from:
            yield "  they are not replaced while their input or checkpoint is only on absent agents"
    elif queue.unreachable:
        yield "  unreachable instances are not replaced: see `lost_after`, and trimast agents"
    waiting += queue.overdue
    running -= queue.overdue
    yield from _explain_update(job, queue.to_restart, queue.fails_at_ms)
    if job.ended_at_ms is not None:
        yield (
            f"  it has finished: {pluralize(job.done, 'instance')} done, {job.number_failed} failed"
        )
        if job.cancelled:
            yield f"  it was cancelled: {job.cancelled}"
    elif job.cancelled:
        yield f"  it was cancelled: {job.cancelled}"
    elif job.held:
        yield f"  it is held: {job.held}. Release it: trimast job release {name}"
    elif queue.is_early:
        yield f"  it is waiting until its `begin`, {format_timestamp(info.policy.begin_ms)}"
    elif queue.waits_for:
        yield f"  it is waiting for dependencies: {', '.join(queue.waits_for)}"
    elif queue.update_waits:
        yield "  no old instance is stopped until a new one could start"
        yield from (f"  {limit}" for limit in queue.limits)
        yield from (f"  {line}" for line in queue.pools)
        yield from _explain_agents(survey, holder_of, starts_soon=False, can_grow=queue.can_grow)
    elif not waiting and queue.prefetched:
        yield "  the waiting instances are prefetched on agents and start when others finish"
    elif not waiting:
        if not queue.has_postponed:
            yield "  no instances are waiting"
    elif running and awaits_digest(job):
        yield "  one instance is pulling the image; the others then start with the same digest"
    elif running >= info.policy.max_parallel:
        allowed = pluralize(info.policy.max_parallel, "instance")
        yield f"  `max_parallel` allows only {allowed} at a time"
    elif queue.next_try_ms is not None:
        at = format_clock(queue.next_try_ms)
        yield f"  {pluralize(retrying, 'instance')} exited and will restart after {at}"
    else:
        yield from _explain_obstacles(
            job, survey, queue, holder_of, running=running, retrying=retrying
        )
    if queue.jobs_ahead and waiting and job.ended_at_ms is None:
        bound = "at least " if queue.has_more_ahead else ""
        yield (
            f"  ahead of it in the queue: {bound}{pluralize(queue.jobs_ahead, 'job')} with "
            f"{pluralize(queue.instances_ahead, 'waiting instance')}"
        )


def _explain_obstacles(
    job: JobRecord,
    survey: AgentSurvey,
    queue: Queue,
    holder_of: HolderOf,
    *,
    running: int,
    retrying: int,
) -> Iterator[str]:
    """Yield the lines for a job that is ready to start instances, and needs only room."""
    info = job.info
    yield from (f"  {limit}" for limit in queue.limits)
    yield from (f"  {line}" for line in queue.pools)
    if (info.policy.is_gang or info.policy.is_service) and not queue.can_grow:
        yield from (f"  {line}" for line in explain_too_few_agents(info, survey.possible))
    if job.is_updating and running:
        yield "  waiting instances count as down, so the update may pause until they run"
    if info.policy.is_gang:
        yield _explain_gang(info, running, survey)
    elif retrying:
        verb = "was" if retrying == 1 else "were"
        yield f"  {pluralize(retrying, 'instance')} {verb} requeued"
    if queue.reserved:
        yield (f"  {_agents(len(queue.reserved), _ARE)} reserved for it: {_listed(queue.reserved)}")
    if queue.expected_start and not queue.limits:
        yield f"  {queue.expected_start}"
    able = survey.able
    is_avoiding = bool(able) and able <= queue.avoided
    if is_avoiding:
        yield (
            f"  {_agents(len(able), _HAVE)} room, but earlier attempts ended there; retries "
            f"wait for another agent until {format_clock(queue.avoided_until_ms)}"
        )
    starts_soon = not queue.limits and not is_avoiding
    yield from _explain_agents(survey, holder_of, starts_soon=starts_soon, can_grow=queue.can_grow)


def explain_unschedulable(job: JobInfo, rooms: list[Room]) -> list[str]:
    """Explain why no agent can ever run the job. Return [] if one can or there are none."""
    survey = AgentSurvey(job, rooms)
    if survey.is_hopeless:
        return [line.strip() for line in _explain_agents(survey)]
    return []


def explain_too_few_agents(job: JobInfo, possible: int) -> Iterator[str]:
    """Yield a line if the `possible` instances of a gang or service are some, but not all."""
    if 0 < possible < job.count:
        blocked = "it" if job.policy.is_gang else "the others"
        yield (
            f"the agents can run only {possible} of its {job.count} instances at a time, so "
            f"{blocked} cannot start unless more are added"
        )


def _explain_update(job: JobRecord, to_restart: int, due_ms: int | None) -> Iterator[str]:
    if job.update_error:
        yield f"  {job.update_error}"
    if job.is_updating:
        yield f"  rolling update to version {job.version}: {_pace_text(job.info.policy.update)}"
    elif to_restart:
        instances = pluralize(to_restart, "instance")
        yield f"  {instances} left to restart: {_pace_text(job.info.policy.update)}"
    if due_ms is not None:
        yield f"  the rollout fails unless another instance is healthy by {format_clock(due_ms)}"


def explain_version(job: JobRecord, survey: AgentSurvey) -> Iterator[str]:
    """Yield the lines for the instances that wait for `job.version`, beside those of another."""
    yield f"  waiting instances of version {job.version} need {job.info.run.template.resources}"
    yield from (f"  {line}" for line in _explain_agents(survey, starts_soon=False))


def _pace_text(pace: UpdatePace) -> str:
    return (
        f"at most {pluralize(pace.max_parallel, 'instance')} at a time, and each must be "
        f"healthy for {duration_text(pace.healthy_ms)}"
    )


def _explain_gang(job: JobInfo, running: int, survey: AgentSurvey) -> str:
    if running:
        return f"  gang scheduling: {pluralize(running, 'running instance')} must stop first"
    fitting = min(job.count, survey.placeable)
    instances = pluralize(job.count, "instance")
    return f"  gang scheduling: there is room for {fitting} of {instances}"


def _explain_agents(
    survey: AgentSurvey,
    holder_of: HolderOf = lambda _agent_id, _name: "",
    *,
    starts_soon: bool = True,
    can_grow: bool = False,
) -> Iterator[str]:
    job = survey.job
    if survey.is_empty and not can_grow:
        yield "  there are no agents; add one: trimast join --help"
        return
    if survey.is_hopeless and not can_grow:
        yield "  no agent can ever run it, unless a larger or matching one is added"
    if survey.able and not job.policy.is_gang and starts_soon:
        yield f"  {_agents(len(survey.able), _HAVE)} room: instances will start shortly"
    for reason in sorted(survey.unable, key=_rank_reason):
        unable = survey.unable[reason]
        if isinstance(reason, Unavailability):
            verb = _ARE
            text = reason.description
        else:
            verb, text = _TEXTS[reason]
        names = [_detail(job, reason, room, holder_of) for room in unable.examples]
        yield f"  {_agents(unable.count, verb)} {text}: {_listed(names)}"
        if reason.is_permanent:
            yield from _explain_distrust(unable.distrusted)


def _rank_reason(reason: UnschedulableReason | Unavailability) -> int:
    name = reason.name if isinstance(reason, Unavailability) else reason.value
    return _ORDER.index(name)


def _explain_distrust(rooms: list[Room]) -> Iterator[str]:
    for room in rooms:
        yield (
            f"  {room.agent_id} is not trusted with what it claims "
            f"({room.agent.distrusted}); an operator can allow it: trimast agent trust "
            f"{room.agent_id}"
        )


_ORDER = (
    UnschedulableReason.BUSY,
    UnschedulableReason.RESERVED,
    UnschedulableReason.MAX_PER_AGENT,
    UnschedulableReason.FAILING,
    UnschedulableReason.NO_DATA,
    UnschedulableReason.CLOSING,
    *UNAVAILABILITY_NAMES,
    UnschedulableReason.NO_BRIDGE,
    UnschedulableReason.NO_NODE,
    UnschedulableReason.NO_VOLUME,
    UnschedulableReason.TOO_SMALL,
    UnschedulableReason.TOO_LARGE,
    UnschedulableReason.NOT_SERVED,
    UnschedulableReason.RESTRICTED,
    UnschedulableReason.CONSTRAINT,
)
"""The agents that are closest to running the job come first, since listings show only one line."""
_ARE = ("is", "are")
_HAVE = ("has", "have")
_TEXTS = {
    UnschedulableReason.CONSTRAINT: (("does", "do"), "not match `constraints`"),
    UnschedulableReason.RESTRICTED: (_ARE, "restricted to other work by `trimast agent set`"),
    UnschedulableReason.NOT_SERVED: (
        _ARE,
        "running without root, and limited to the users in `served_users`",
    ),
    UnschedulableReason.NO_VOLUME: (
        ("does", "do"),
        "not allow its volumes: see --volume-host-roots",
    ),
    UnschedulableReason.NO_BRIDGE: (
        _HAVE,
        "no `bridge` network, which needs root and the Debian package containernetworking-plugins",
    ),
    UnschedulableReason.TOO_LARGE: (_ARE, "larger than the limits of this exclusive job allow"),
    UnschedulableReason.NO_NODE: (
        _ARE,
        (
            "unable to be one of several `nodes`, which needs root, --allow-exec, the right to "
            "mount file systems, and an upgraded agent"
        ),
    ),
    UnschedulableReason.NO_DATA: (
        ("lacks", "lack"),
        "its volumes, or the disk space or Trimast version to create them",
    ),
    UnschedulableReason.TOO_SMALL: (_ARE, "too small"),
    UnschedulableReason.MAX_PER_AGENT: (_HAVE, "reached `max_per_agent`"),
    UnschedulableReason.CLOSING: (
        _HAVE,
        "a drain or maintenance planned before the job would reach its `time_limit`",
    ),
    UnschedulableReason.FAILING: (
        ("fails", "fail"),
        "every instance of it, so attempts there are backing off",
    ),
    UnschedulableReason.RESERVED: (_ARE, "reserved for another job"),
    UnschedulableReason.BUSY: (("lacks", "lack"), "free resources"),
}


def _agents(number: int, verb: tuple[str, str]) -> str:
    """Return the number of agents, followed by the singular or plural form of the verb."""
    singular, plural = verb
    form = singular if number == 1 else plural
    return f"{pluralize(number, 'agent')} {form}"


def _listed(names: Sequence[str]) -> str:
    text = ", ".join(names[:NAMED_MAX])
    if len(names) > NAMED_MAX:
        text += ", …"
    return text


def _detail(
    job: JobInfo, reason: UnschedulableReason | Unavailability, room: Room, holder_of: HolderOf
) -> str:
    if reason is UnschedulableReason.TOO_LARGE:
        return f"{room.agent_id} ({room.size_for(job)})"
    if reason is UnschedulableReason.BUSY:
        if job.policy.is_exclusive:
            job = job.with_resources(room.size_for(job))
        needed = job.run.template.resources.scalars
        free = room.free
        if room.loads and share_in(job.run.template.resources):
            # A share comes from one device, so the emptiest one counts.
            free += gpus_of(max(0, GPU_MILLI - min(room.loads.values())))
        short = (name for name, milli in needed if free.scalar_milli(name) < milli)
        holder = holder_of(room.agent_id, next(short, ""))
        missing = _missing(job, free, "free")
        if holder:
            return f"{room.agent_id} ({missing}; {holder})"
        return f"{room.agent_id} ({missing})"
    if reason is UnschedulableReason.TOO_SMALL:
        owners: set[str] = set()
        for kind in kinds_in(room.total):
            if kind.role and kind.principal:
                owners.add(f"{kind.role} by {kind.principal}")
            elif kind.role:
                owners.add(kind.role)
        rest = ""
        if owners:
            rest += f"; the rest is reserved for {_listed(sorted(owners))}"
        if room.agent.broken_gpus:
            rest += f"; broken GPUs: {_listed([broken.gpu for broken in room.agent.broken_gpus])}"
        return f"{room.agent_id} ({_missing(job, room.total, 'total')}{rest})"
    if reason is UnschedulableReason.RESTRICTED:
        return f"{room.agent_id} (only {room.agent.restriction})"
    if reason is UnschedulableReason.CLOSING:
        return f"{room.agent_id} ({format_duration(room.time_left_ms or 0)} left)"
    if reason is CONDITIONS[Condition.UNHEALTHY]:
        return f"{room.agent_id} ({room.status.conditions[Condition.UNHEALTHY]})"
    return room.agent_id


def _missing(job: JobInfo, found: Resources, which: str) -> str:
    """Describe the resources that are insufficient for one instance."""
    needed = job.run.template.resources.scalars
    amounts = ((name, found.scalar_milli(name), milli) for name, milli in needed)
    short = [f"{name}:{milli_text(has)}" for name, has, milli in amounts if has < milli]
    static = {name: spans for name, spans in job.run.template.resources.ranges if name == PORTS}
    if not found.covers(Resources.of(ranges=static)):
        if which == "total":
            return "a static port is not among its ports; add it to the agent's --ports"
        return f"a static port is not {which}"
    if number_of_ports(found) < job.run.ports:
        short.append(f"{PORTS}:{number_of_ports(found)}")
    return f"{', '.join(short) or 'ranges or sets'} {which}"


def explain_cron_job(job: JobRecord, schedule: CronState, next_run_ms: int | None) -> Iterator[str]:
    """Yield the lines that explain the state of a cron job.

    Args:
        next_run_ms: The time of the next run, None if there is none, or 0 if not yet known.
    """
    name = job.info.name
    cron = job.info.policy.cron
    assert cron is not None
    yield f"{name}: cron job with schedule {cron.schedule} ({cron.time_zone})"
    if job.cancelled:
        yield f"  it was cancelled: {job.cancelled}"
    elif job.held:
        yield f"  it is held: {job.held}. Release it: trimast job release {name}"
    elif next_run_ms is None:
        yield f"  no run is planned; the leader may not know the time zone {cron.time_zone}"
    elif next_run_ms:
        yield f"  next run: {format_utc_time(next_run_ms)}"
    if schedule.skipped_ms:
        reason = schedule.skip_reason or EARLIER_RUN
        yield f"  skipped {format_utc_time(schedule.skipped_ms)}: {reason}"
    if schedule.runs:
        yield f"  last run: {schedule.runs[-1]}"
