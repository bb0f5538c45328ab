"""Queries the masters for the deciding attempt of each instance, and tracks missing results."""

import time
import warnings
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import groupby
from typing import Final, NamedTuple

from trimast.jobs.api import JobApi
from trimast.jobs.errors import PartialResults, ResultsMissing
from trimast.model.identity import IdentityKind
from trimast.model.jobs.items import JobItems
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.responses import HolderLocation, JobRow, OutputLocation
from trimast.output.errors import ReadError

RANGES_SHOWN: Final = 10
REASONS_SHOWN: Final = 10
TRUNCATED: Final = (
    "its agent keeps only a part of long output; write it to another file, or set --log-files-max"
)
_UNDECIDED: Final = {
    "running": "still running",
    "waiting": "waiting to start",
    "cancelled": "cancelled",
}


class HolderPeer(NamedTuple):
    """A further agent with the results at a `Location`, which describes the fields."""

    agent_id: str
    agent_state: str
    agent: HttpPeer | None


@dataclass(frozen=True, slots=True)
class Location:
    """Instances whose output is in one place; see `OutputLocation` in the HTTP API.

    Attributes:
        agent: None if the agent was removed, or has no HTTP server.
        refusal: Why the masters do not let this user read the output, or "".
        known_since_s: The monotonic time at which this process learned of the location.
    """

    state: str
    numbers: Sequence[int]
    attempt: int | None = None
    agent_id: str = ""
    agent_state: str = ""
    agent: HttpPeer | None = None
    is_stored: bool = False
    has_output: bool = False
    refusal: str = ""
    is_interrupted: bool = False
    other_holders: tuple[HolderPeer, ...] = ()
    is_empty: bool = False
    known_since_s: float = field(default_factory=time.monotonic, compare=False)

    @property
    def is_decided(self) -> bool:
        return self.state in ("done", "failed")


@dataclass(frozen=True, slots=True)
class JobLocations:
    """A job, and the locations of some or all of its instances.

    Attributes:
        items: Those of all instances. `locate` leaves them out, since they may be large.
    """

    job: JobRow
    locations: Sequence[Location]
    items: JobItems = field(default_factory=JobItems)

    def with_items(self, client: JobApi) -> JobLocations:
        return replace(self, items=client.items(self.job["name"]))

    @property
    def is_whole(self) -> bool:
        """Whether these are all instances of the job."""
        return bool(sum(len(location.numbers) for location in self.locations) >= self.job["count"])

    def in_states(self, *states: str) -> JobLocations:
        return replace(
            self, locations=[location for location in self.locations if location.state in states]
        )

    def numbers_in(self, state: str) -> list[int]:
        locations = self.in_states(state).locations
        return [number for location in locations for number in location.numbers]

    def only(self, numbers: Collection[int]) -> JobLocations:
        locations: list[Location] = []
        for location in self.locations:
            kept = [number for number in location.numbers if number in numbers]
            if kept:
                locations.append(replace(location, numbers=kept))
        return replace(self, locations=locations)

    @property
    def undecided(self) -> Gaps:
        """The instances that have no deciding attempt."""
        gaps = Gaps()
        for location in self.locations:
            if not location.is_decided:
                gaps.add(location.numbers, _UNDECIDED[location.state])
        return gaps


def locate(
    client: JobApi, name: str, number: int | None = None, start: int = 0, *, previous: bool = False
) -> JobLocations:
    """Return the locations of one instance, or of all from `start` on.

    Args:
        name: A cron job stands for its last finished run.
        previous: Locate the last failed attempts that have not decided their instances.

    Raises:
        ResultsMissing: The job was replaced by another of the same name meanwhile.
    """
    page = client.locations(name, start, number, previous=previous)
    job = page["job"]
    rows = page["locations"]
    while page["next"] is not None:
        page = client.locations(job["name"], page["next"], None, previous=previous)
        require_same_job(job, page["job"])
        rows += page["locations"]
    locations = [
        Location(
            state=row["state"],
            numbers=row["numbers"],
            attempt=row["attempt"],
            agent_id=row["agent_id"],
            agent_state=row["agent_state"],
            agent=_agent_in(client, row),
            is_stored=row["is_stored"],
            has_output=row["has_output"],
            refusal=page["refusal"],
            is_interrupted=row.get("is_interrupted", False),
            other_holders=tuple(
                HolderPeer(other["agent_id"], other["agent_state"], _agent_in(client, other))
                for other in row["other_holders"]
            ),
            is_empty=row["is_empty"],
        )
        for row in rows
    ]
    if number is None and page["end"] < job["count"] and not previous:
        state = "waiting" if job["ended_at_ms"] is None else "cancelled"
        locations.append(Location(state, range(page["end"], job["count"])))
    return JobLocations(job, locations)


def _agent_in(client: JobApi, location: OutputLocation | HolderLocation) -> HttpPeer | None:
    if not location["agent_http"]:
        return None
    return client.api.peer(location["agent_http"], IdentityKind.AGENT, location.get("agent_key"))


def require_same_job(before: JobRow, after: JobRow) -> None:
    if before["index"] != after["index"]:
        raise ResultsMissing(f"{before['name']} was submitted anew while it was read")


@dataclass(slots=True)
class Gaps:
    """The instances whose output is incomplete.

    Attributes:
        by_reason: The numbers of the instances for each reason.
        lost: The instances whose output only another attempt can bring back.
        truncated: The instances whose output was read, but lacks what log rotation has deleted.
        is_transient: Whether an agent that the masters can reach did not respond.
        is_refused: Whether an agent or the masters have denied this user access.
    """

    by_reason: dict[str, list[int]] = field(default_factory=dict)
    lost: set[int] = field(default_factory=set)
    truncated: set[int] = field(default_factory=set)
    is_transient: bool = False
    is_refused: bool = False

    def __bool__(self) -> bool:
        return bool(self.by_reason)

    def add(self, numbers: Collection[int], reason: str, *, is_lost: bool = False) -> None:
        if numbers:
            self.by_reason.setdefault(reason, []).extend(numbers)
            if is_lost:
                self.lost.update(numbers)

    def add_error(self, number: int, error: ReadError, *, is_decided: bool) -> None:
        self.add([number], str(error), is_lost=error.is_lost and is_decided)
        self.is_transient |= error.is_transient
        self.is_refused |= error.is_refused

    def add_truncated(self, number: int) -> None:
        self.add([number], TRUNCATED)
        self.truncated.add(number)

    def merge(self, other: Gaps) -> None:
        for reason, numbers in other.by_reason.items():
            self.add(numbers, reason)
        self.lost |= other.lost
        self.truncated |= other.truncated
        self.is_transient |= other.is_transient
        self.is_refused |= other.is_refused

    @property
    def by_number(self) -> dict[int, str]:
        return {n: reason for reason, numbers in self.by_reason.items() for n in numbers}

    def describe(self) -> list[str]:
        """Return a line for each reason, such as "instances 2, 4-7: cancelled"."""
        reasons = sorted(self.by_reason.items(), key=lambda item: min(item[1]))
        lines = [f"{format_instances(numbers)}: {reason}" for reason, numbers in reasons]
        if len(lines) > REASONS_SHOWN:
            return [*lines[:REASONS_SHOWN], f"and {len(lines) - REASONS_SHOWN} more reasons"]
        return lines

    def report(self, job: JobRow, *, is_partial: bool, option: str = "partial=True") -> None:
        """Raise ResultsMissing if there are gaps, or with `is_partial` warn with PartialResults.

        Args:
            option: How the caller accepts partial output, or "" if it cannot.
        """
        if not self:
            return
        lines = [f"the output of {job['name']} is incomplete:", *self.describe()]
        if self.lost and not job["is_service"]:
            lines.append(f"to compute lost results again: trimast job retry --lost {job['name']}")
        if self.is_transient:
            lines.append("this may be temporary, so try again; see: trimast agents")
        if is_partial:
            warnings.warn("\n  ".join(lines), PartialResults, stacklevel=4)
            return
        if option and not self.is_refused:
            lines.append(f"to read what is there: {option}")
        raise ResultsMissing("\n  ".join(lines), self.by_number)


def format_instances(numbers: Iterable[int]) -> str:
    """Return a phrase such as "instance 3" or "instances 2, 4-7"."""
    ordered = sorted(set(numbers))
    # Consecutive numbers differ from their positions by the same amount.
    groups = groupby(enumerate(ordered), lambda pair: pair[1] - pair[0])
    runs = [[number for _, number in group] for _, group in groups]
    ranges = [_format_run(run) for run in runs[:RANGES_SHOWN]]
    if len(runs) > RANGES_SHOWN:
        ranges.append(f"... ({len(ordered):,} in all)")
    noun = "instances" if len(ordered) > 1 else "instance"
    return f"{noun} {', '.join(ranges)}"


def _format_run(numbers: list[int]) -> str:
    if len(numbers) == 1:
        return str(numbers[0])
    return f"{numbers[0]}-{numbers[-1]}"
