"""Groups the failed attempts of a job by their cause."""

from collections import Counter
from collections.abc import Generator, Hashable
from typing import Final

from msgspec import Struct, field

from trimast.master.registry.jobs.attempts import Attempt, EndReason, JobAttempts
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.state import RegistryState
from trimast.master.views.cluster.agent_names import agent_name_of, hostname_of
from trimast.model.ids import AgentId
from trimast.model.jobs.error_lines import mask_varying_parts
from trimast.model.jobs.info import items_of

GROUPS_MAX: Final = 20
AGENTS_SHOWN: Final = 5
NUMBERS_SHOWN: Final = 20
_BY_MESSAGE: Final = (
    EndReason.NEVER_STARTED,
    EndReason.UPLOAD_FAILED,
    EndReason.OUTPUT_MISSING,
    EndReason.FILE_OMITTED,
)


class AgentCount(Struct, frozen=True):
    """An agent, and a number of attempts on it.

    Attributes:
        agent_id: The id of the agent.
        hostname: Its address, or "" if it was removed.
        agent_name: The host name of the agent's machine if that is known, and otherwise `hostname`.
        count: The number of attempts.
    """

    agent_id: AgentId
    hostname: str
    agent_name: str
    count: int


class FailureGroup(Struct, frozen=True):
    """Attempts that ended for the same reason, with the same status and last line of stderr.

    Numbers and temporary names in that line may differ.

    Attributes:
        count: The number of instances that have failed like this.
        retried: The number of further attempts that ended like this, but decided no instance.
        reason: Why the attempts ended.
        exit_code: Their exit code, or null.
        signal: The signal that terminated them, or null.
        message: The description of the example's end.
        last_error_line: The last line of the example's stderr. It is "" for users who may not read
            the job's output.
        number: The instance of an example. It is one that has failed, unless `count` is 0.
        attempt: The attempt of the example.
        item: The item, array index or parameters of the example, or "" if the job has none.
        numbers: The first 20 of the instances that have failed.
        agents: The five agents with the most of these attempts.
        agent_count: The number of agents with such attempts.
    """

    count: int
    retried: int
    reason: EndReason
    exit_code: int | None
    signal: int | None
    message: str
    last_error_line: str
    number: int
    attempt: int
    item: str
    numbers: list[int]
    agents: list[AgentCount]
    agent_count: int


def cause_of(attempt: Attempt) -> Hashable:
    """Return a value that is equal for the attempts of one group."""
    if attempt.reason in (EndReason.EXITED, EndReason.SIGNALLED):
        line = mask_varying_parts(attempt.last_error_line)
        return attempt.reason, attempt.exit_code, attempt.signal, line
    message = attempt.reason in _BY_MESSAGE and mask_varying_parts(attempt.message)
    return attempt.reason, attempt.is_stopped_before_start, message


class _Tally(Struct):
    example: Attempt
    count: int = 0
    retried: int = 0
    numbers: list[int] = field(default_factory=list)
    agents: Counter[AgentId] = field(default_factory=Counter)


class FailureCounter:
    """Counts the attempts of one job that have not succeeded."""

    def __init__(self, records: JobAttempts) -> None:
        self._records = records
        self._by_cause: dict[Hashable, _Tally] = {}
        self._by_ending: dict[Hashable, _Tally] = {}

    def add(self, number: int, agent_id: AgentId, ending: Hashable, *, is_deciding: bool) -> None:
        """Count an attempt. `ending` is that of its `Span`."""
        tally = self._by_ending.get(ending)
        # Read the whole attempt only for a new ending, or to replace an example that was retried
        # with one that has decided its instance.
        if tally is None or (is_deciding and not tally.count):
            attempt: Attempt | None
            if isinstance(ending, Attempt):
                attempt = ending
            else:
                attempt = self._records.latest(number)
            assert attempt is not None
            tally = self._by_cause.setdefault(cause_of(attempt), _Tally(attempt))
            self._by_ending[ending] = tally
            if not tally.count:
                tally.example = attempt
        has_failed = tally.example.is_failure and not tally.example.is_stopped_before_start
        if is_deciding or has_failed:
            tally.agents[agent_id] += 1
            if is_deciding:
                tally.count += 1
            else:
                tally.retried += 1
        if is_deciding and len(tally.numbers) < NUMBERS_SHOWN:
            tally.numbers.append(number)

    @property
    def group_count(self) -> int:
        return sum(1 for tally in self._by_cause.values() if tally.agents)

    def groups(self, registry: RegistryState, job: JobRecord) -> list[FailureGroup]:
        """Return the largest groups, largest first."""
        tallies = [tally for tally in self._by_cause.values() if tally.agents]
        tallies.sort(key=lambda tally: (-tally.count, -tally.retried))
        return [_group(registry, job, tally) for tally in tallies[:GROUPS_MAX]]


def _group(registry: RegistryState, job: JobRecord, tally: _Tally) -> FailureGroup:
    example = tally.example
    top_agents = tally.agents.most_common(AGENTS_SHOWN)
    return FailureGroup(
        count=tally.count,
        retried=tally.retried,
        reason=example.reason,
        exit_code=example.exit_code,
        signal=example.signal,
        message=example.message,
        last_error_line=example.last_error_line,
        number=example.number,
        attempt=example.attempt,
        item=item_of(job, example.number),
        numbers=tally.numbers,
        agents=[
            AgentCount(
                agent_id, hostname_of(registry, agent_id), agent_name_of(registry, agent_id), count
            )
            for agent_id, count in top_agents
        ],
        agent_count=len(tally.agents),
    )


def item_of(job: JobRecord, number: int) -> str:
    return items_of(job.info).describe(number)


def select_like(
    records: JobAttempts, letters: str, example: Attempt
) -> Generator[None, None, list[int]]:
    """Return the failed instances in the group of an attempt, and yield after each small step.

    Args:
        letters: See `InstanceStates`.
    """
    cause = cause_of(example)
    is_alike = dict[Hashable, bool]()
    found = list[int]()
    for spans in records.spans():
        failed = [(span.number, span.ending) for span in spans if letters[span.number] == "f"]
        for number, ending in failed:
            if ending not in is_alike and (attempt := records.latest(number)):
                is_alike[ending] = cause_of(attempt) == cause
        found += (number for number, ending in failed if is_alike[ending])
        yield
    return found


def name_instance(job: JobRecord, number: int) -> str:
    """Return a phrase such as "instance 3 with rate=0.1"."""
    if item := item_of(job, number):
        return f"instance {number} with {item}"
    return f"instance {number}"
