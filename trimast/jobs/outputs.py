"""Reads the output and files of exactly the attempts that the masters name.

Every function returns what it has read together with the gaps, and the caller decides whether a
gap is an error. An instance is either complete or has a gap.
"""

import os
import posixpath
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from fnmatch import fnmatchcase
from io import BytesIO
from pathlib import Path
from typing import Final

from trimast.jobs.api import JobApi, key_of
from trimast.jobs.destination import Destination, Origin, find_origins
from trimast.jobs.locations import TRUNCATED, Gaps, JobLocations, Location, locate, require_same_job
from trimast.model.jobs.items import JobItems
from trimast.model.jobs.patterns import escape_pattern, unescape_pattern
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.responses import JobRow
from trimast.net.errors import ClusterError
from trimast.output.agent_client import AgentClient, ConnectionPool
from trimast.output.errors import HiddenByCache
from trimast.output.protocol import WHOLE, Attempts, FileHeader, FileQuery, FileRange
from trimast.output.reader import OtherHolder, Reader
from trimast.output.result_table import column_of_parameter
from trimast.output.spreadsheet import write_csv
from trimast.output.staging import Staging
from trimast.output.stored_job import StoredJob, wait_for_cache

PARALLEL_AGENTS_MAX: Final = 16
ITEMS_FILE: Final = "instances.csv"
TIMEOUT_S: Final = 30.0
LINE_BYTES_GUESS: Final = 256

Consumer = Callable[[Location, FileHeader, Iterator[bytes]], None]
"""Receives a file and its contents, from several threads. A file may come again; see `Reader`."""
_Hidden = dict[int, HiddenByCache]

HIDDEN_SAMPLE_MAX: Final = 20
_OWN_FILES: Final = (".cache/", ".slurm.", ".tmp/", ".trimast")
"""The hidden files that no user has asked for."""


def reader_for(job: JobRow, location: Location, pool: ConnectionPool | None = None) -> Reader:
    """Return the reader of the attempts in a location, which uses the rights of this process."""

    def connect(peer: HttpPeer | None) -> AgentClient | None:
        return None if peer is None else AgentClient(peer, pool, TIMEOUT_S)

    store = None
    if location.is_stored:
        url, owner, directory = job["results"].rsplit("/", 2)
        store = StoredJob(url, f"{owner}/{directory}", known_since_s=location.known_since_s)
    return Reader(
        agent=connect(location.agent),
        agent_id=location.agent_id,
        agent_state=location.agent_state,
        other_holders=tuple(
            OtherHolder(connect(other.agent), other.agent_id, other.agent_state)
            for other in location.other_holders
        ),
        is_empty=location.is_empty,
        attempts=Attempts(key_of(job), job["index"], location.numbers, location.attempt),
        store=store,
        has_output=location.has_output,
        is_retryable=location.is_decided and not job["is_service"],
        refusal=location.refusal,
        may_be_partial=location.is_interrupted or not location.is_decided,
        waits_for_cache=True,
    )


def read_files(
    found: JobLocations,
    pattern: str,
    consume: Consumer,
    *,
    is_listing: bool = False,
    part: FileRange = WHOLE,
    has_directories: bool = False,
) -> Gaps:
    """Pass the matching files of all attempts that have started to `consume`.

    Discard what it has received of instances with a gap, unless they are merely truncated.
    This waits while the cache of a mount may hide stored files.

    Args:
        pattern: Such as `*.npy`; `*` also matches `/`.
        is_listing: Leave out the contents.
        has_directories: Also pass the matching directories.
    """
    query = FileQuery(pattern, part, is_listing=is_listing, has_directories=has_directories)
    gaps, hidden = _read_once(found, query, consume)
    waits = 0
    # Only the calling thread sleeps, so that Ctrl-C ends the wait.
    while hidden:
        wait_for_cache(hidden[min(hidden)], waits)
        waits += 1
        new_gaps, hidden = _read_once(found.only(hidden), query, consume)
        gaps.merge(new_gaps)
    return gaps


def _read_once(found: JobLocations, query: FileQuery, consume: Consumer) -> tuple[Gaps, _Hidden]:
    """Return the gaps, and the instances that must be read again."""
    gaps = Gaps()
    hidden = _Hidden()
    started = [location for location in found.locations if location.attempt is not None]

    def read(location: Location) -> tuple[Gaps, _Hidden]:
        return _read_location(found.job, location, query, consume)

    with ThreadPoolExecutor(PARALLEL_AGENTS_MAX) as pool:
        if len(started) > 1:
            results = pool.map(read, started)
        else:
            results = map(read, started)
        for location_gaps, location_hidden in results:
            gaps.merge(location_gaps)
            hidden |= location_hidden
    return gaps, hidden


def _read_location(
    job: JobRow, location: Location, query: FileQuery, consume: Consumer
) -> tuple[Gaps, _Hidden]:
    truncated = set[int]()

    def receive(file: FileHeader, contents: Iterator[bytes]) -> None:
        if file.dropped:
            truncated.add(file.number)
        consume(location, file, contents)

    errors = reader_for(job, location).read_files(query, receive)
    gaps = Gaps()
    hidden = _Hidden()
    for number, error in sorted(errors.items()):
        if isinstance(error, HiddenByCache):
            hidden[number] = error
            continue
        gaps.add_error(number, error, is_decided=location.is_decided)
    for number in sorted(truncated - errors.keys()):
        gaps.add_truncated(number)
    return gaps, hidden


def collect(found: JobLocations, path: str) -> tuple[dict[int, bytes], Gaps]:
    """Return the contents of one file, for each instance that has written it, sorted by number."""
    return collect_with(b"".join, found, path)


def collect_with[T](
    keep: Callable[[Iterable[bytes]], T], found: JobLocations, path: str
) -> tuple[dict[int, T], Gaps]:
    """Like `collect`, but return what `keep` makes of the chunks of each file."""
    contents: dict[int, T] = {}
    links: list[int] = []

    def consume(_location: Location, file: FileHeader, data: Iterator[bytes]) -> None:
        if file.link:
            links.append(file.number)
        else:
            contents[file.number] = keep(data)

    gaps = read_files(found, escape_pattern(path), consume)
    gaps.add(links, f"{path} is a symbolic link; name the file that it points to")
    broken = gaps.by_number.keys() - gaps.truncated
    if path in ("stdout", "stderr"):  # Every process has these, unless it has deleted them.
        done = found.numbers_in("done")
        unstarted = (
            location for location in found.in_states("failed").locations if not location.has_output
        )
        contents = {n: keep(()) for location in unstarted for n in location.numbers} | contents
        gaps.add([n for n in done if n not in contents and n not in broken], f"it deleted {path}")
    return {number: contents[number] for number in sorted(contents.keys() - broken)}, gaps


def collect_last_lines[T](
    keep: Callable[[Iterable[bytes]], T], found: JobLocations, stream: str, count: int
) -> tuple[dict[int, T], Gaps]:
    """Like `collect_with`, but with only the last lines of stdout or stderr."""
    contents: dict[int, T] = {}
    gaps = Gaps()
    part = FileRange(None, (count + 1) * LINE_BYTES_GUESS)
    too_short: set[int] = set()

    def consume(_location: Location, file: FileHeader, chunks: Iterator[bytes]) -> None:
        lines = BytesIO(b"".join(chunks)).readlines()
        if len(lines) <= count and file.size > part.length:
            too_short.add(file.number)
        else:
            contents[file.number] = keep(lines[max(0, len(lines) - count) :])

    while found.locations:
        new_gaps = read_files(found, stream, consume, part=part)
        new_gaps.by_reason.pop(TRUNCATED, None)
        new_gaps.truncated.clear()
        gaps.merge(new_gaps)
        found = found.only(too_short)
        too_short.clear()
        part = FileRange(None, part.length * 16)
    return {number: contents[number] for number in sorted(contents.keys() - gaps.by_number)}, gaps


def list_hidden_files(found: JobLocations) -> list[str]:
    """Return the hidden entries at the top of the first sandboxes that the results leave out."""
    numbers = sorted(number for location in found.locations for number in location.numbers)
    sampled = set(numbers[:HIDDEN_SAMPLE_MAX])
    locations = [
        replace(location, numbers=sorted(sampled.intersection(location.numbers)))
        for location in found.locations
        if location.attempt is not None and not sampled.isdisjoint(location.numbers)
    ]

    def list_paths(pattern: str) -> set[str]:
        paths: set[str] = set()
        sample = JobLocations(found.job, locations)
        read_files(sample, pattern, lambda _, file, __: paths.add(file.path), is_listing=True)
        return paths

    hidden = {path for path in list_paths(".*") if not path.startswith(_OWN_FILES)}
    if hidden:
        hidden -= list_paths("*")
    return sorted({path.partition("/")[0] for path in hidden})


def download(
    found: JobLocations, pattern: str, directory: Path, *, is_in_place: bool = False
) -> tuple[list[str], Gaps]:
    """Copy each file to `<number>/<its path in the sandbox>` in an empty directory.

    Args:
        pattern: The name of a directory selects its contents, as in a job's `outputs`.
        is_in_place: Leave out the number, and stdout and stderr.

    Returns:
        These relative paths for the complete instances, and the gaps.

    Raises:
        OSError: A file cannot be written.
    """
    fetched, gaps = _stage(found, pattern, Staging(directory, is_in_place=is_in_place))
    if fetched or gaps.is_transient:
        return fetched, gaps
    if contents := _match_contents(pattern):
        fetched, inner_gaps = _stage(found, contents, Staging(directory, is_in_place=is_in_place))
        if fetched:
            return fetched, inner_gaps
        gaps = gaps or inner_gaps
    return fetched, gaps


def _match_contents(pattern: str) -> str:
    """Return a pattern for all that is below a path, or "" if the pattern is no plain path."""
    if unescape_pattern(pattern) is None:
        return ""
    return f"{posixpath.normpath(pattern)}/*".removeprefix("./")


def _stage(found: JobLocations, pattern: str, staging: Staging) -> tuple[list[str], Gaps]:
    gaps = read_files(
        found,
        pattern,
        lambda _location, file, data: staging.write(file, data),
        has_directories=True,
    )
    return staging.complete(gaps.by_number.keys() - gaps.truncated), gaps


def deliver(
    found: JobLocations,
    pattern: str,
    destination: Destination,
    fetched: Sequence[str],
    gaps: Gaps,
) -> str | None:
    """Move the result of `download` into place, with a table of the items; see `commit`."""
    origins = find_origins(found)
    staged = {path: origins[path.partition("/")[0]] for path in fetched}
    if fetched and found.items.items:
        _write_items(found.items, destination.staging / ITEMS_FILE)
        staged[ITEMS_FILE] = Origin()
    complete = find_origins(found.in_states("done", "failed"))
    for incomplete in gaps.by_number:
        complete.pop(str(incomplete), None)
    contents = _match_contents(pattern)
    existing = {
        f"{number}/{path}": complete.get(number)
        for number, path in _list_existing(found, destination.directory)
        if fnmatchcase(path, pattern) or fnmatchcase(path, contents)
    }
    return destination.commit(staged, existing)


def _list_existing(found: JobLocations, directory: Path) -> Iterator[tuple[str, str]]:
    """Yield the number and the remaining path of each file in the directory of an instance."""
    numbers = {str(number) for location in found.locations for number in location.numbers}
    is_whole = found.is_whole
    for root in directory.glob("[0-9]*"):
        if root.name in numbers or (is_whole and root.name.isdecimal()):
            for parent, _, names in os.walk(root):
                for name in names:
                    yield root.name, str(Path(parent, name).relative_to(root))


def _write_items(items: JobItems, path: Path) -> None:
    rows = [["number", *map(column_of_parameter, items.parameters or ["item"])]]
    for number, item in enumerate(items.items):
        rows.append([str(number), *(items.strings_of(number).values() or [item])])
    with path.open("w", encoding="utf-8", newline="") as file:
        write_csv(file, rows)


def confirm_job(client: JobApi, found: JobLocations) -> None:
    """Raise ResultsMissing if the files that were read may be those of a later job of this name."""
    require_same_job(found.job, client.states([found.job["name"]])[0])


def find_lost(client: JobApi, name: str) -> list[tuple[int, int | None]]:
    """Return the number and the deciding attempt of each instance whose results are lost.

    Raises:
        ClusterError: It is not known whether some results still exist.
    """
    found = locate(client, name).in_states("done")
    gaps = read_files(found, "stdout", lambda *_: None, is_listing=True)
    gaps.lost |= _find_lost_in_store(found)  # Jobs that take them as input need those in the store.
    known = gaps.lost | gaps.truncated
    unknown = Gaps({r: ns for r, ns in gaps.by_reason.items() if not known.issuperset(ns)})
    if unknown:
        lines = [f"cannot tell which results of {name} are lost:", *unknown.describe()]
        wait = ["try again when the agent is back, or is listed as unreachable"]
        raise ClusterError("\n  ".join(lines + wait * gaps.is_transient))
    gaps.lost |= _find_cut_off(found)
    lost = sorted(
        (n, location.attempt)
        for location in found.only(gaps.lost).locations
        for n in location.numbers
    )
    confirm_job(client, found)
    return lost


def _find_cut_off(found: JobLocations) -> set[int]:
    """Return the instances whose results are only on agents that the masters cannot reach.

    Such an agent may still serve this user, but it serves jobs only with the leader's consent.
    """
    numbers = set[int]()
    for location in found.locations:
        if location.agent_state == "unreachable" and not (location.is_stored or location.is_empty):
            numbers.update(location.numbers)
    return numbers


def _find_lost_in_store(found: JobLocations) -> set[int]:
    """Return the instances with a missing or corrupt object. This reads all stored results."""
    stored = [replace(location, agent=None) for location in found.locations if location.is_stored]
    return read_files(JobLocations(found.job, stored), "*", lambda *_: None).lost
