"""Reads the table of a job's results directly from its agents and its store."""

from concurrent.futures import ThreadPoolExecutor
from itertools import count

from trimast.jobs.api import JobApi
from trimast.jobs.errors import ResultsMissing
from trimast.jobs.locations import Gaps, JobLocations, Location
from trimast.jobs.outputs import PARALLEL_AGENTS_MAX, reader_for
from trimast.output.errors import HiddenByCache, ReadError
from trimast.output.result_table import InstanceOutcome, ResultFile, ResultTable, read_result_files
from trimast.output.stored_job import wait_for_cache


def read_table(client: JobApi, found: JobLocations) -> tuple[ResultTable, Gaps]:
    """Return a row for each located instance, and the decided instances that lack their values."""
    locations = {number: location for location in found.locations for number in location.numbers}
    wanted = range(min(locations, default=0), max(locations, default=-1) + 1)
    name = found.job["name"]
    outcomes = {row["number"]: InstanceOutcome(**row) for row in client.outcomes(name, wanted)}
    for number, location in locations.items():
        outcome = outcomes.get(number)
        if outcome is None or (location.is_decided and outcome.attempt != location.attempt):
            raise ResultsMissing(f"{name} was retried or changed while it was read; try again")
    files = _read_files(found.in_states("done", "failed"), outcomes)
    table = ResultTable()
    gaps = Gaps()
    for number in sorted(locations):
        file = files.get(number)
        problem = table.add(outcomes[number], locations[number].state, file)
        if isinstance(file, ReadError):
            gaps.add_error(number, file, is_decided=True)
        elif problem:
            gaps.add([number], problem)
    return table, gaps


def _read_files(found: JobLocations, outcomes: dict[int, InstanceOutcome]) -> dict[int, ResultFile]:
    """Read from all locations in parallel, and wait while the cache of a mount may hide files."""

    def read(location: Location) -> dict[int, ResultFile]:
        return read_result_files(reader_for(found.job, location), outcomes)

    files: dict[int, ResultFile] = {}
    pending = [location for location in found.locations if location.has_output]
    for waits in count():
        with ThreadPoolExecutor(PARALLEL_AGENTS_MAX) as pool:
            for files_of_location in pool.map(read, pending):
                files |= files_of_location
        hidden = {number: file for number, file in files.items() if isinstance(file, HiddenByCache)}
        if not hidden:
            break
        wait_for_cache(hidden[min(hidden)], waits)
        files = {number: file for number, file in files.items() if number not in hidden}
        pending = list(found.only(hidden).locations)
    return files
