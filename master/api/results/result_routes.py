"""The routes for the table of a job's results."""

import asyncio
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final

from msgspec import Struct

from trimast.auth.principal import current_user
from trimast.master.api.errors import ApiError
from trimast.master.api.jobs.routes import find_with_attempts
from trimast.master.api.results.agent_reads import AgentReads
from trimast.master.api.results.attempt_results import LocatedAttempt, check_may_read
from trimast.master.api.router import Call, Count, route
from trimast.master.registry.jobs.history import version_of_attempt
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.state import RegistryState
from trimast.master.views.jobs.attempts import InstanceStates, OutputLocation, locate_outputs
from trimast.model.access import Verb
from trimast.model.jobs.info import cwd_of, items_of
from trimast.output.errors import ReadError
from trimast.output.result_table import (
    InstanceOutcome,
    ResultFile,
    ResultTable,
    read_result_files,
    to_strict_json,
)
from trimast.process.fair_slots import FairSlots

OUTCOMES_MAX: Final = 1_000
ROWS_MAX: Final = 250
PAGE_BYTES: Final = 1024 * 1024
"""A page takes no further row once its files have this size."""
PARALLEL_PAGES_MAX: Final = 4
READ_TIMEOUT_S: Final = 8.0
JAVASCRIPT_INTEGER_MAX: Final = 2**53 - 1


class JobOutcomes(Struct, frozen=True):
    """The outcomes of consecutive instances.

    Attributes:
        outcomes: One for each instance.
        next: The `start` of the next request, or null if no instance remains.
    """

    outcomes: list[InstanceOutcome]
    next: int | None


class ResultRow(Struct, frozen=True):
    """An instance in the table of results.

    Attributes:
        cells: `number`, the parameters, `state`, `duration_s`, `version`, and the values of its
            result.json. NaN, the infinities, and integers of more than 53 bits are strings.
        problem: Why it has no values although it is done or has failed, or null.
    """

    cells: dict[str, Any]
    problem: str | None


class JobResults(Struct, frozen=True):
    """A page of the table of results.

    Attributes:
        parameters: The columns of the parameters.
        values: The columns of the values that occur in this page.
        rows: One for each instance, by number.
        next: The `start` of the next request, or null if no instance remains.
    """

    parameters: list[str]
    values: list[str]
    rows: list[ResultRow]
    next: int | None


class ResultRoutes:
    def __init__(self, reads: AgentReads) -> None:
        self._reads = reads
        self._pages = FairSlots("reads of results", PARALLEL_PAGES_MAX)

    @route("GET", "/v1/jobs/{name}/outcomes", Verb.LOGS)
    async def list_outcomes(self, call: Call, name: str, *, start: Count = 0) -> JobOutcomes:
        """List the parameters and deciding attempts, for clients that read the files themselves.

        Args:
            name: The name of the job, or `last`.
            start: The first of up to 1,000 instances.
        """
        job = _find_readable(call, name)
        numbers, following = _select_page(job, start, OUTCOMES_MAX)
        return JobOutcomes(_list_outcomes(call.registry, job, numbers), following)

    @route("GET", "/v1/jobs/{name}/results", Verb.LOGS, is_local=True)
    async def read_results(self, call: Call, name: str, *, start: Count = 0) -> JobResults:
        """Show each instance's parameters, state, duration, version, and result.json.

        Args:
            name: The name of the job, or `last`.
            start: The first of up to 250 instances.
        """
        async with self._pages.hold(current_user()):
            job = _find_readable(call, name)
            numbers, following = _select_page(job, start, ROWS_MAX)
            outcomes = {row.number: row for row in _list_outcomes(call.registry, job, numbers)}
            locations = locate_outputs(call.registry, job, numbers.start, numbers.stop)
            attempts = (LocatedAttempt(job, location) for location in locations)
            reads = [
                self._read(call, found, outcomes)
                for found in attempts
                if found.is_deciding and found.location.has_output
            ]
            files: dict[int, ResultFile] = {}
            for files_of_location in await asyncio.gather(*reads):
                files |= files_of_location
            return await asyncio.to_thread(_build_page, locations, outcomes, files, following)

    async def _read(
        self, call: Call, found: LocatedAttempt, outcomes: Mapping[int, InstanceOutcome]
    ) -> dict[int, ResultFile]:
        reader = self._reads.attempt_reader(call, found)
        try:
            async with asyncio.timeout(READ_TIMEOUT_S):
                return await self._reads.run(reader, partial(read_result_files, reader, outcomes))
        except ApiError as error:
            problem = str(error)
        except TimeoutError:
            remedy = f"try: trimast job results {found.job.info.name}"
            problem = f"it could not be read within {READ_TIMEOUT_S:g} s; {remedy}"
        return dict.fromkeys(found.location.numbers, ReadError(problem))


def _find_readable(call: Call, name: str) -> JobRecord:
    job = find_with_attempts(call, name)
    name = job.info.name
    check_may_read(job, f"the results of {name}")
    if job.info.policy.is_service:
        raise ApiError(409, f"{name} is a service, so it has no results; see: trimast job fetch")
    return job


def _select_page(job: JobRecord, start: int, size: int) -> tuple[range, int | None]:
    """Return the numbers of the instances in a page, and the start of the next page."""
    count = max(job.info.count, job.next)
    numbers = range(count)[start : start + size]
    following = numbers.stop if numbers.stop < count else None
    return numbers, following


def _list_outcomes(
    registry: RegistryState, job: JobRecord, numbers: range
) -> list[InstanceOutcome]:
    items = items_of(job.info)
    records = registry.jobs.attempts.of(job.info.name)
    states = InstanceStates(registry, job, numbers.start, numbers.stop)
    outcomes: list[InstanceOutcome] = []
    for number in numbers:
        outcome = InstanceOutcome(number, items.values_of(number))
        if not items.parameters and number < len(items.items):
            outcome.parameters = {"item": items.items[number]}
        attempt = records.latest(number)
        if attempt is not None and states.is_decided(number):
            outcome.attempt = attempt.attempt
            outcome.duration_ms = attempt.run_ms
            outcome.version = version_of_attempt(job, attempt.attempt)
            outcome.cwd = cwd_of(job.info, number)
        outcomes.append(outcome)
    return outcomes


def _build_page(
    locations: Sequence[OutputLocation],
    outcomes: Mapping[int, InstanceOutcome],
    files: Mapping[int, ResultFile],
    following: int | None,
) -> JobResults:
    states = {number: location.state for location in locations for number in location.numbers}
    table = ResultTable()
    rows: list[ResultRow] = []
    size_bytes = 0
    for number, state in sorted(states.items()):
        if size_bytes >= PAGE_BYTES:
            following = number
            break
        file = files.get(number)
        problem = table.add(outcomes[number], state, file)
        cells = to_strict_json(table.rows[-1], JAVASCRIPT_INTEGER_MAX)
        rows.append(ResultRow(cells, problem))
        if isinstance(file, bytes):
            size_bytes += len(file) + sum(map(len, cells))  # Nested names repeat their prefixes.
    return JobResults(list(table.parameters), list(table.values), rows, following)
