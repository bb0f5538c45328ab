"""Views of the attempts of a job: their records, and where their output is."""

from collections.abc import Iterable, Iterator
from operator import attrgetter
from typing import Final

from msgspec import Struct, field
from msgspec.structs import asdict, replace

from trimast.master.registry.jobs.attempts import Attempt, EndReason, Whereabouts
from trimast.master.registry.jobs.checkpoint_table import UNKNOWN_RESUMPTION
from trimast.master.registry.jobs.history import version_of_attempt
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.results.holders import order_for_reading
from trimast.master.registry.state import RegistryState
from trimast.master.views.cluster.agent_names import agent_name_of, hostname_of
from trimast.master.views.jobs.failure_groups import item_of
from trimast.model.ids import AgentId, TaskId
from trimast.model.jobs.choices import EARLIER_MAX
from trimast.model.jobs.info import items_of, task_id_of
from trimast.model.jobs.items import Parameter
from trimast.model.jobs.start_error import StartError

INSTANCES_SHOWN: Final = 100
LOCATED_MAX: Final = 5_000
"""The most instances in one response with locations."""
_STATES: Final = {name[0]: name for name in ("done", "failed", "cancelled", "waiting", "running")}
_Group = tuple[str, Whereabouts]
_NOWHERE: Final = Whereabouts(None, AgentId(""), (AgentId(""),))


class AttemptRow(Struct, frozen=True):
    """A finished attempt to run an instance.

    Attributes:
        number: The number of the instance, from 0.
        attempt: The number of the attempt. It increases with each start, but may have gaps.
        task_id: The id of its task.
        is_deciding: Whether this attempt is the result of its instance, which is done or failed.
        reason: Why it ended.
        agent_id: The agent on which it ran.
        started_at_ms: The time at which it started, in milliseconds since the Unix epoch.
        ended_at_ms: The time at which it ended.
        exit_code: The exit code of its process, or null if that did not exit by itself.
        signal: The signal that terminated its process, or null.
        peak_memory_bytes: The most memory that its processes used, or null if it is not known.
        cpu_ms: The CPU time of its processes, or null if it is not known.
        message: A description of its end. It may be "" in a job with 1,000 different ones.
        last_error_line: The last line of its stderr, or a warning of its agent about a full disk.
            It is "" for users who may not read the job's output.
        is_stored: Whether its results are in the job's result store.
        hostname: The address of its agent, or "" if that was removed.
        agent_name: The host name of the agent's machine if that is known, and otherwise `hostname`.
        is_failure: Whether it neither succeeded nor was stopped on purpose, as by a drain.
        start_error: Why it has failed to start, or null if it has not, or if that is unknown.
        is_rejected_for_disk: Whether its agent has rejected it for a full disk or a disk limit.
        version: The version of the job that it ran, or null for a service that has been updated.
        resumed_from: The attempt whose checkpoint it was given, or null.
        resume_note: Why it was given no checkpoint, an older one or an empty one. It is "" in a
            job without `checkpoint`, and if the masters no longer know what the attempt was given.
        has_checkpoint: Whether its own checkpoint is kept, so that a retry can resume from it.
        item: The item or the parameters of its instance, as in the list of instances.
        parameters: The parameters of its instance by name.
        may_lack_earlier: Whether this is the oldest listed attempt of its instance, and the
            masters may have dropped earlier attempts.
    """

    number: int
    attempt: int
    task_id: TaskId
    is_deciding: bool
    reason: EndReason
    agent_id: AgentId
    started_at_ms: int
    ended_at_ms: int
    exit_code: int | None
    signal: int | None
    peak_memory_bytes: int | None
    cpu_ms: int | None
    message: str
    last_error_line: str
    is_stored: bool
    hostname: str
    agent_name: str
    is_failure: bool
    start_error: StartError | None = None
    is_rejected_for_disk: bool = False
    version: int | None = None
    resumed_from: int | None = None
    resume_note: str = ""
    has_checkpoint: bool = False
    item: str = ""
    parameters: dict[str, Parameter] = field(default_factory=dict)
    may_lack_earlier: bool = False


class HolderLocation(Struct, frozen=True):
    """An agent that has the files of attempts.

    Attributes:
        agent_id: The id of the agent.
        agent_state: active, unreachable or removed.
        agent_http: Its `host:port`, or "" if it was removed or has no HTTP server.
        agent_key: Its `key`, as in the list of agents.
    """

    agent_id: AgentId
    agent_state: str
    agent_http: str
    agent_key: str | None


class OutputLocation(Struct, frozen=True):
    """Instances in the same state whose output has the same attempt number and the same holders.

    Attributes:
        state: done or failed if the attempt has decided the instances. Otherwise running, waiting
            or cancelled, and the attempt is the latest that has started.
        attempt: The number of the attempt, or null if none has started.
        agent_id: The holder to ask first, or "". It is the attempt's agent while that serves.
        agent_state: active, unreachable or removed; "" without an attempt.
        agent_http: The agent's `host:port`, or "" if it was removed or has no HTTP server.
        is_stored: Whether the results are in the job's result store.
        has_output: Whether the attempt is known to have had a process, and so a sandbox.
        numbers: The numbers of the instances, in ascending order.
        agent_key: The `key` of the agent, as in the list of agents.
        is_interrupted: Whether the platform has ended the attempt, so its output may be partial.
        other_holders: The agents to ask for results that the first does not deliver.
        is_empty: Whether the attempts have written nothing, which needs no holder.
        ran_on: The agent of the attempt, or "".
    """

    state: str
    attempt: int | None
    agent_id: AgentId
    agent_state: str
    agent_http: str
    is_stored: bool
    has_output: bool
    numbers: list[int]
    agent_key: str | None = None
    is_interrupted: bool = False
    other_holders: tuple[HolderLocation, ...] = ()
    is_empty: bool = False
    ran_on: AgentId = AgentId("")


class InstanceStates:
    """The states of a range of instances, at the time of its creation.

    Attributes:
        letters: The initial of each state: done, failed, cancelled, waiting or running.
    """

    def __init__(self, registry: RegistryState, job: JobRecord, start: int, end: int) -> None:
        self._start = start
        size = end - start
        # Bit N stands for instance `start + N`. Those from `job.next` on have never started.
        new = (1 << size) - (1 << min(size, max(0, job.next - start)))
        # Testing one bit of a large integer copies it, so all bits are converted at once. Parsing
        # binary digits as hexadecimal gives each instance a digit with room for three flags.
        failed, withdrawn, idle = (
            int(f"{bits & (1 << size) - 1:b}", 16)
            for bits in (job.failed >> start, job.withdrawn >> start, job.again >> start | new)
        )
        waiting = "c" if job.cancelled else "w"
        # A digit of 4 to 7 means failed, 2 or 3 withdrawn, 1 idle, and 0 done. The loop below
        # corrects the instances that are in progress.
        digits = f"{4 * failed + 2 * withdrawn + idle:0{size}x}"[::-1][:size]
        letters = bytearray(
            digits.translate(str.maketrans("01234567", f"d{waiting}ccffff")), "ascii"
        )
        instances = registry.jobs.instances.get(job.info.name, {})
        # Walk the smaller of the two collections.
        numbers: Iterable[int] = range(start, end) if size < len(instances) else instances
        for number in numbers:
            if start <= number < end and (instance := instances.get(number)):
                if instance.is_running and not instance.is_prefetched:
                    letters[number - start] = ord("r")
                else:
                    letters[number - start] = ord(waiting)
        self.letters: Final = letters.decode()

    def of(self, number: int) -> str:
        """Return done, failed, cancelled, waiting or running."""
        return _STATES[self.letters[number - self._start]]

    def is_decided(self, number: int) -> bool:
        return self.letters[number - self._start] in "df"


def attempt_rows(registry: RegistryState, job: JobRecord, numbers: range) -> Iterator[AttemptRow]:
    """Return the attempts of these instances, in the order of the range.

    The iterator is lazy, but it omits the attempts that finish after this call.
    """
    records = registry.jobs.attempts.of(job.info.name)
    ends = (0, 0)
    if numbers:
        ends = (numbers[0], numbers[-1])
    states = InstanceStates(registry, job, min(ends), max(ends) + 1)
    earlier: dict[int, list[AttemptRow]] = {}
    for attempt in records.earlier:
        earlier.setdefault(attempt.number, []).append(
            attempt_row(registry, job, attempt, is_deciding=False)
        )
    # A lost attempt that succeeds after all leaves one free place in a list that was full.
    is_full = len(records.earlier) >= EARLIER_MAX - 1
    is_evicted = job.info.name not in registry.jobs.records

    def iterate() -> Iterator[AttemptRow]:
        for number in numbers:
            rows = earlier.get(number, [])
            latest = records.latest(number)
            if latest is not None:
                rows.append(
                    attempt_row(registry, job, latest, is_deciding=states.is_decided(number))
                )
            rows.sort(key=lambda row: row.attempt)
            if (is_full or is_evicted) and rows and rows[0].attempt > 0:
                rows[0] = replace(rows[0], may_lack_earlier=True)
            yield from rows[:: numbers.step]

    return iterate()


def deciding_attempt(registry: RegistryState, job: JobRecord, number: int) -> Attempt | None:
    """Return the attempt that made an instance done or failed, or None if there is none."""
    is_decided = InstanceStates(registry, job, number, number + 1).is_decided(number)
    if not is_decided:
        return None
    return registry.jobs.attempts.latest(job.info.name, number)


def first_successes(registry: RegistryState, job: JobRecord) -> list[Attempt]:
    """Return the deciding attempts of the done instances among the first `INSTANCES_SHOWN`."""
    end = min(job.next, INSTANCES_SHOWN)
    if not job.done:
        return []
    records = registry.jobs.attempts.of(job.info.name)
    states = InstanceStates(registry, job, 0, end)
    found = (records.latest(number) for number in range(end) if states.of(number) == "done")
    return [attempt for attempt in found if attempt is not None]


def attempt_row(
    registry: RegistryState, job: JobRecord, attempt: Attempt, *, is_deciding: bool
) -> AttemptRow:
    resumption = UNKNOWN_RESUMPTION
    has_checkpoint = False
    if job.info.run.checkpoint and job.info.name in registry.jobs.records:
        lineage = registry.jobs.checkpoints.of(job.info.name, attempt.number)
        resumption = lineage.resumption_of(attempt.attempt)
        has_checkpoint = bool(lineage.list_of(attempt.attempt))
    return AttemptRow(
        number=attempt.number,
        attempt=attempt.attempt,
        task_id=task_id_of(job.info.name, attempt.number, attempt.attempt),
        is_deciding=is_deciding,
        reason=attempt.reason,
        agent_id=attempt.agent_id,
        started_at_ms=attempt.ended_at_ms - attempt.run_ms,
        ended_at_ms=attempt.ended_at_ms,
        exit_code=attempt.exit_code,
        signal=attempt.signal,
        peak_memory_bytes=attempt.peak_memory_bytes or None,
        cpu_ms=attempt.cpu_ms if attempt.is_measured else None,
        message=attempt.message,
        last_error_line=attempt.last_error_line,
        is_stored=attempt.is_stored,
        hostname=hostname_of(registry, attempt.agent_id),
        agent_name=agent_name_of(registry, attempt.agent_id),
        is_failure=attempt.is_failure,
        start_error=attempt.start_error,
        is_rejected_for_disk=attempt.is_rejected_for_disk,
        version=version_of_attempt(job, attempt.attempt),
        resumed_from=resumption.source,
        resume_note=resumption.note,
        has_checkpoint=has_checkpoint,
        item=item_of(job, attempt.number),
        parameters=items_of(job.info).values_of(attempt.number),
    )


def locate_outputs(
    registry: RegistryState, job: JobRecord, start: int, end: int
) -> list[OutputLocation]:
    """Return where the output of each instance in a range is."""
    name = job.info.name
    states = InstanceStates(registry, job, start, end)
    latest = dict(registry.jobs.attempts.of(name).locations(start, end))
    instances = registry.jobs.instances.get(name, {})
    groups: dict[_Group, list[int]] = {}
    for number in range(start, end):
        state = states.of(number)
        if state == "cancelled" and job.info.policy.has_nodes and job.failed:
            state = "failed"  # The failure of one node has stopped the others.
        if state == "running":
            agent_id = registry.task_of_instance(name, number).agent_id
            key: _Group = (state, Whereabouts(instances[number].attempt, agent_id, (agent_id,)))
        elif number < job.info.count or states.is_decided(number):
            key = (state, latest.get(number, _NOWHERE))
        else:
            continue
        groups.setdefault(key, []).append(number)
    return [_location(registry, key, numbers) for key, numbers in groups.items()]


def locate_previous(
    registry: RegistryState, job: JobRecord, start: int, end: int
) -> list[OutputLocation]:
    """Return where the last failure of each instance is, unless that has decided the instance."""
    records = registry.jobs.attempts.of(job.info.name)
    states = InstanceStates(registry, job, start, end)
    undecided = (number for number in range(start, end) if not states.is_decided(number))
    attempts = (*records.earlier, *filter(None, map(records.latest, undecided)))
    last: dict[int, Attempt] = {}
    for attempt in sorted(attempts, key=attrgetter("attempt")):
        if start <= attempt.number < end and attempt.has_own_failure:
            last[attempt.number] = attempt
    groups: dict[_Group, list[int]] = {}
    for number, attempt in sorted(last.items()):
        holders = attempt.holders or (attempt.agent_id,)
        where = Whereabouts(attempt.attempt, attempt.agent_id, holders, attempt.is_stored, True)
        groups.setdefault(("failed", where), []).append(number)
    return [_location(registry, key, numbers) for key, numbers in groups.items()]


def _location(registry: RegistryState, group: _Group, numbers: list[int]) -> OutputLocation:
    state, where = group
    holders = order_for_reading(registry, where.holders or (where.agent_id,))
    first, *others = (_locate_holder(registry, holder) for holder in holders)
    return OutputLocation(
        state=state,
        attempt=where.attempt,
        **asdict(first),
        is_stored=where.is_stored,
        has_output=where.has_output,
        numbers=numbers,
        is_interrupted=where.is_interrupted,
        other_holders=tuple(others),
        is_empty=not where.holders,
        ran_on=where.agent_id,
    )


def _locate_holder(registry: RegistryState, agent_id: AgentId) -> HolderLocation:
    agent = registry.agents.get(agent_id)
    if agent is not None and agent.is_reachable:
        agent_state = "active"
    elif agent is not None:
        agent_state = "unreachable"
    elif agent_id:
        agent_state = "removed"
    else:
        agent_state = ""
    http = ""
    if agent is not None and agent.info.http_port:
        http = agent.info.http_address
    return HolderLocation(agent_id, agent_state, http, registry.access.key_of_agent(agent_id))


def locate_attempt(
    registry: RegistryState, job: JobRecord, number: int, attempt: int | None
) -> OutputLocation | None:
    """Return where the output of an attempt is, by default of the one that counts.

    An attempt that a later one has superseded has the state cancelled.
    """
    for location in locate_outputs(registry, job, number, number + 1):
        if location.attempt is not None and attempt in (None, location.attempt):
            return location
    for row in attempt_rows(registry, job, range(number, number + 1)):
        if row.attempt == attempt:
            has_output = row.reason is not EndReason.NEVER_STARTED
            where = Whereabouts(attempt, row.agent_id, (row.agent_id,), row.is_stored, has_output)
            return _location(registry, ("cancelled", where), [number])
    return None
