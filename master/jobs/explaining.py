"""Explains why instances of a job are waiting."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import islice

from master.jobs.fitting import Misfit, Room, misfit, number_fitting
from master.registry.jobs.records import JobRecord
from trimast.model.durations import duration_text
from trimast.model.ids import AgentId, JobName
from trimast.model.job import JobInfo, UpdatePace
from trimast.model.ports import PORTS, number_of_ports
from trimast.model.resource_kind import kinds_in
from trimast.model.resources import Resources, milli_text

NAMED_MAX = 3
HolderOf = Callable[[AgentId, str], str]


@dataclass(frozen=True, slots=True)
class Queue:
    """The queue as a job sees it.

    Attributes:
        jobs_ahead, instances_ahead: of its role, submitted earlier, with at least its priority.
        waits_for: jobs that must end before it starts.
        kept: agents that are kept free for it.
        next_try_ms: if all of its waiting instances were delayed, when the first of them may start;
            wall clock.
        unreachable: how many of its running instances are on unreachable agents.
        replaced_at_ms: when the first of them is replaced; None: not by itself. Wall clock.
        update_waits: no instance of its new version could start now.
        limits: that its role has reached, in words.
        to_restart: how many instances of a service are still to be restarted.
        lined_up: how many of its instances wait on agents.
    """

    jobs_ahead: int
    instances_ahead: int
    waits_for: tuple[JobName, ...] = ()
    kept: tuple[AgentId, ...] = ()
    next_try_ms: int | None = None
    update_waits: bool = False
    unreachable: int = 0
    replaced_at_ms: int | None = None
    limits: tuple[str, ...] = ()
    to_restart: int = 0
    lined_up: int = 0


def explain(
    job: JobRecord,
    running: int,
    retrying: int,
    rooms: list[Room],
    queue: Queue,
    holder_of: HolderOf = lambda _agent_id, _name: "",
) -> Iterator[str]:
    """Lines of text, the most important one first.

    Args:
        holder_of: names who uses the most of a resource of an agent; "" if all of it is free.
    """
    name, info = job.info.name, job.info
    waiting = job.unstarted + retrying
    ports = f" and {info.ports} ports" if info.ports else ""
    away = f"{queue.unreachable} are unreachable, " if queue.unreachable else ""
    yield (
        f"{name}: {running - queue.unreachable} of {info.count} instances run, {away}"
        f"{waiting + queue.lined_up} wait; each needs {info.template.resources}{ports}"
    )
    if queue.replaced_at_ms is not None:
        yield f"  unreachable instances are replaced from {clock_text(queue.replaced_at_ms)} on"
    elif queue.unreachable:
        yield "  unreachable instances are not replaced: see `lost_after`, and trimast agents"
    yield from _explain_update(job, queue.to_restart)
    if job.ended_at_ms is not None:
        yield f"  it has ended: {job.done} instances are done, {job.number_failed} have failed"
    elif job.cancelled:
        yield f"  it was cancelled: {job.cancelled}"
    elif job.held:
        yield f"  it is held: {job.held}. Release it: trimast job release {name}"
    elif queue.waits_for:
        yield f"  it waits for other jobs: {', '.join(queue.waits_for)}"
    elif queue.update_waits:
        yield "  no old instance is stopped until a new one could start"
        yield from _explain_agents(info, rooms, holder_of)
    elif not waiting and queue.lined_up:
        yield "  they wait on agents, each for the end of another instance"
    elif not waiting:
        yield "  nothing waits"
    elif running >= info.max_parallel:
        yield f"  at most {info.max_parallel} instances may run at once"
    elif queue.next_try_ms is not None:
        at = clock_text(queue.next_try_ms)
        yield f"  {retrying} instances have ended, and start again from {at} on"
    else:
        if info.is_gang:
            yield _explain_gang(info, running, rooms)
        elif retrying:
            yield f"  {retrying} instances wait for a retry"
        yield from (f"  {limit}" for limit in queue.limits)
        if queue.kept:
            yield f"  {len(queue.kept)} agents are kept free for it: {_listed(queue.kept)}"
        yield from _explain_agents(info, rooms, holder_of, starts_soon=not queue.limits)
    if queue.jobs_ahead and waiting and job.ended_at_ms is None:
        yield (
            f"  ahead of it in the queue: {queue.jobs_ahead} jobs with "
            f"{queue.instances_ahead} waiting instances"
        )


def why_never(job: JobInfo, rooms: list[Room]) -> list[str]:
    """Why no agent can ever run an instance. Empty if one could, and while there are no agents."""
    if not _are_permanent(_faults(job, rooms)):
        return []
    return [line.strip() for line in _explain_agents(job, rooms)]


def _faults(job: JobInfo, rooms: list[Room]) -> dict[Misfit | None, list[Room]]:
    """Agents by the reason why they cannot run an instance; None: they can."""
    faults: dict[Misfit | None, list[Room]] = {}
    for room in rooms:
        faults.setdefault(misfit(job, room), []).append(room)
    return faults


def _are_permanent(faults: Iterable[Misfit | None]) -> bool:
    found = [*faults]
    return bool(found) and all(fault is not None and fault.is_permanent for fault in found)


def clock_text(wall_ms: int) -> str:
    return f"{datetime.fromtimestamp(-(-wall_ms // 1000), UTC):%H:%M:%S} UTC"


def _explain_update(job: JobRecord, to_restart: int) -> Iterator[str]:
    if job.update_error:
        yield f"  {job.update_error}"
    if job.is_updating:
        yield f"  it changes to version {job.version}: {_pace_text(job.info.update)}"
    elif to_restart:
        yield f"  {to_restart} are still to be restarted: {_pace_text(job.info.update)}"


def _pace_text(pace: UpdatePace) -> str:
    return (
        f"at most {pace.max_parallel} instances at a time, and the next ones when these have been "
        f"healthy for {duration_text(pace.healthy_ms)}"
    )


def _explain_gang(job: JobInfo, running: int, rooms: list[Room]) -> str:
    if running:
        return f"  all instances start together: {running} are being stopped first"
    fitting = (
        number_fitting(
            job, room.free, min(job.count, (job.max_per_agent or job.count) - room.running)
        )
        for room in rooms
        if misfit(job, room) is None
    )
    return f"  all instances start together: there is room for {sum(fitting)} of {job.count}"


def _explain_agents(
    job: JobInfo,
    rooms: list[Room],
    holder_of: HolderOf = lambda _agent_id, _name: "",
    *,
    starts_soon: bool = True,
) -> Iterator[str]:
    if not rooms:
        yield "  there are no agents; start one: trimast agent --help"
        return
    faults = _faults(job, rooms)
    if _are_permanent(faults):
        yield "  no agent can ever run it, unless a larger or matching one is added"
    able = faults.pop(None, None)
    if able is not None and not job.is_gang and starts_soon:
        yield f"  {len(able)} agents have room: instances start in a moment"
    for fault, found in sorted(faults.items(), key=lambda item: str(item[0])):
        assert fault is not None
        shown = found[: NAMED_MAX + 1]
        names = [_detail(job, fault, room, holder_of) for room in shown]
        yield f"  {len(found)} agents {_TEXTS[fault]}: {_listed(names)}"
        if fault.is_permanent:
            yield from _explain_distrust(found)


def _explain_distrust(rooms: list[Room]) -> Iterator[str]:
    claiming = (room for room in rooms if room.agent.distrusted)
    for room in islice(claiming, NAMED_MAX):
        yield (
            f"  {room.agent_id} is not trusted with what it claims, {room.agent.distrusted}; an"
            f" operator can allow it: trimast agent trust {room.agent_id}"
        )


_TEXTS = {
    Misfit.UNREACHABLE: "are unreachable",
    Misfit.DRAINING: "are being drained",
    Misfit.CONSTRAINT: "do not match `constraints`",
    Misfit.NO_BRIDGE: (
        "have no network `bridge`, which needs root and the Debian package"
        " containernetworking-plugins"
    ),
    Misfit.TOO_SMALL: "are too small",
    Misfit.MAX_PER_AGENT: "run as many instances as `max_per_agent` allows",
    Misfit.FAILING: "fail all of its instances, and get one now and then",
    Misfit.KEPT_FREE: "are kept free for a job that has waited for longer",
    Misfit.BUSY: "could run it but have too little free",
}


def _listed(names: Sequence[str]) -> str:
    return ", ".join(names[:NAMED_MAX]) + (", …" if len(names) > NAMED_MAX else "")


def _detail(job: JobInfo, fault: Misfit, room: Room, holder_of: HolderOf) -> str:
    if fault is Misfit.BUSY:
        needed = job.template.resources.scalars
        short = (name for name, milli in needed if room.free.scalar_milli(name) < milli)
        holder = holder_of(room.agent_id, next(short, ""))
        why = _missing(job, room.free, "free")
        return f"{room.agent_id} ({why}; {holder})" if holder else f"{room.agent_id} ({why})"
    if fault is Misfit.TOO_SMALL:
        owners = {
            f"{each.role} by {each.principal}" if each.principal else each.role
            for each in kinds_in(room.total)
            if each.role
        }
        rest = f"; the rest is reserved for {_listed(sorted(owners))}" if owners else ""
        if room.agent.broken_gpus:
            rest += f"; broken GPUs: {_listed([each.gpu for each in room.agent.broken_gpus])}"
        return f"{room.agent_id} ({_missing(job, room.total, 'in all')}{rest})"
    return room.agent_id


def _missing(job: JobInfo, found: Resources, which: str) -> str:
    """The resources of which there is too little."""
    needed = job.template.resources.scalars
    amounts = ((name, found.scalar_milli(name), milli) for name, milli in needed)
    short = [f"{name}:{milli_text(has)}" for name, has, milli in amounts if has < milli]
    if number_of_ports(found) < job.ports:
        short.append(f"{PORTS}:{number_of_ports(found)}")
    return f"{', '.join(short) or 'ranges or sets'} {which}"
