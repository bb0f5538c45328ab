"""Reads the output and files of a job's instances from all agents."""

import json
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from http.client import HTTPException
from pathlib import Path, PurePosixPath
from typing import IO, Any, Final, TypeVar
from urllib.error import HTTPError
from urllib.parse import quote, urlencode

from trimast.jobs.errors import JobFailed
from trimast.net.http_peer import HttpPeer, detail_of

PARALLEL_AGENTS_MAX: Final = 16
INSTANCES_PER_REQUEST: Final = 500
"""The number of instances per request, which bounds the length of the URL."""
PIECE_BYTES: Final = 1024 * 1024
TIMEOUT_S: Final = 30.0
JobRow = Mapping[str, Any]
"""A job as the HTTP API lists it."""
_Response = TypeVar("_Response")


@dataclass(frozen=True, slots=True)
class JobFile:
    """A file in the sandbox of the latest attempt of an instance.

    Attributes:
        fence: increases with each launch, even across jobs with the same name.
        path: relative to the sandbox.
        dropped: how many bytes of a long stdout or stderr the agent has deleted.
    """

    number: int
    attempt: int
    fence: int
    path: str
    size: int
    dropped: int
    agent: HttpPeer


@dataclass(frozen=True, slots=True)
class Listing:
    """The files of a job on all agents.

    Attributes:
        files: sorted by instance, then by path.
        numbers: the instances whose sandbox still exists.
        missing: the error of each agent that did not respond.
        refused: why an agent denied this user access, or "" if none did.
    """

    files: list[JobFile]
    numbers: frozenset[int]
    missing: dict[str, str]
    refused: str = ""


@dataclass(frozen=True, slots=True)
class Outputs:
    """The contents of one file of each instance.

    Attributes:
        by_number: the contents from the latest attempt of each instance.
        dropped: how many bytes are missing from the contents, by instance.
        numbers: the instances whose sandbox still exists.
        missing: the error of each agent that did not respond.
        refused: why an agent denied this user access, or "" if none did.
    """

    by_number: dict[int, bytes]
    dropped: dict[int, int]
    numbers: frozenset[int]
    missing: dict[str, str]
    refused: str = ""


class FilesRefused(ConnectionError):
    """An agent denied this user access to the job's files. The message gives the reason."""


def validate_complete(found: Listing | Outputs, done: int) -> str | None:
    """Return an error if there are fewer sandboxes than the `done` instances, or else None."""
    if found.refused and not found.numbers:
        return found.refused
    if len(found.numbers) >= done:
        return None
    if found.missing:
        return f"some agents do not respond: {found.missing}"
    return (
        f"{done} instances are done, but agents that can be reached have the sandboxes of only"
        f" {len(found.numbers)}: see their --sandboxes-max"
    )


def validate_untruncated(job: str, dropped: dict[int, int]) -> str | None:
    """Return an error that names the truncated outputs, or None if all are complete."""
    if not dropped:
        return None
    lines = [f"{job}.{number} lacks {count:,} bytes" for number, count in dropped.items()]
    more = f", and {len(lines) - 3} others" if len(lines) > 3 else ""
    return (
        f"agents keep only a part of long output: {', '.join(lines[:3])}{more}."
        " Write it to another file, or set --log-files-max"
    )


def list_files(
    agents: Iterable[HttpPeer],
    job: JobRow,
    pattern: str,
    numbers: Collection[int] | None = None,
) -> Listing:
    """List the matching files of a job on all agents.

    Args:
        pattern: such as `*.npy`; `*` also matches `/`.
        numbers: the instances to list, or None for all.
    """
    query: dict[str, str | int] = {"pattern": pattern, "list": 1}
    if numbers is not None and len(numbers) <= INSTANCES_PER_REQUEST:
        query["numbers"] = ",".join(map(str, numbers))
    newest: dict[int, tuple[int, HttpPeer]] = {}
    found: list[JobFile] = []

    def heads(agent: HttpPeer) -> list[dict[str, Any]]:
        with _open_files(agent, job, **query) as response, _connection_errors():
            return [json.loads(line) for line in response]

    responses, missing, refused = _query_all(agents, heads)
    for agent, listed in responses:
        for head in listed:
            file = JobFile(
                head["number"],
                head["attempt"],
                head["fence"],
                head["path"],
                head["bytes"],
                head["dropped"],
                agent,
            )
            if file.fence >= newest.get(file.number, (0, agent))[0]:
                newest[file.number] = file.fence, agent
            if file.path:
                found.append(file)
    files = [file for file in found if newest[file.number] == (file.fence, file.agent)]
    files.sort(key=lambda file: (file.number, file.path))
    return Listing(files, frozenset(newest), missing, refused)


def read_files(files: Sequence[JobFile], job: JobRow) -> Iterator[tuple[JobFile, Iterator[bytes]]]:
    """Yield each file with its contents, which must be consumed before the next file.

    Raises:
        ConnectionError: an agent does not respond, or its response is incomplete.
    """
    for agent, of_agent in _by_agent(files).items():
        by_path: defaultdict[str, dict[int, JobFile]] = defaultdict(dict)
        for file in of_agent:
            by_path[file.path][file.number] = file
        for path, by_number in by_path.items():
            numbers = list(by_number)
            for begin in range(0, len(numbers), INSTANCES_PER_REQUEST):
                wanted = ",".join(map(str, numbers[begin : begin + INSTANCES_PER_REQUEST]))
                with _open_files(
                    agent, job, pattern=_escape_pattern(path), numbers=wanted
                ) as response:
                    for head, data in _frames(response):
                        file = by_number[head["number"]]
                        yield replace(file, size=head["bytes"], dropped=head["dropped"]), data


def _by_agent(files: Iterable[JobFile]) -> Mapping[HttpPeer, list[JobFile]]:
    found: defaultdict[HttpPeer, list[JobFile]] = defaultdict(list)
    for file in files:
        found[file.agent].append(file)
    return found


def collect_outputs(
    agents: Iterable[HttpPeer],
    job: JobRow,
    file: str = "stdout",
    numbers: Collection[int] | None = None,
) -> Outputs:
    """Read one file from the sandbox of each instance.

    Args:
        file: the path of the file in the sandboxes.
        numbers: the instances to read, or None for all.
    """
    listing = list_files(agents, job, _escape_pattern(file), numbers)
    by_agent = _by_agent(
        each for each in listing.files if numbers is None or each.number in numbers
    )

    def read(agent: HttpPeer) -> list[tuple[JobFile, bytes]]:
        return [(each, b"".join(data)) for each, data in read_files(by_agent[agent], job)]

    responses, missing, _ = _query_all(by_agent, read)
    found = sorted(
        ((each.number, each.dropped, data) for _, part in responses for each, data in part)
    )
    return Outputs(
        {number: data for number, _, data in found},
        {number: dropped for number, dropped, _ in found if dropped},
        listing.numbers,
        {**listing.missing, **missing},
        listing.refused,
    )


def _query_all(
    agents: Iterable[HttpPeer], query: Callable[[HttpPeer], _Response]
) -> tuple[list[tuple[HttpPeer, _Response]], dict[str, str], str]:
    """Query all agents. Return the responses, the errors by address, and the first denial."""
    missing, refused = dict[str, str](), list[str]()

    def query_one(agent: HttpPeer) -> tuple[HttpPeer, _Response | None]:
        try:
            return agent, query(agent)
        except FilesRefused as error:
            refused.append(str(error))
        except ConnectionError as error:
            missing[agent.address] = str(error)
        return agent, None

    with ThreadPoolExecutor(PARALLEL_AGENTS_MAX) as pool:
        responses = list(pool.map(query_one, agents))
    found = [(agent, response) for agent, response in responses if response is not None]
    return found, missing, next(iter(refused), "")


def _open_files(agent: HttpPeer, job: JobRow, **query: str | int) -> IO[bytes]:
    query["since"] = job["index"]
    url = str(agent.url(f"/jobs/{quote(job['name'], safe='')}/files?{urlencode(query)}"))
    with _connection_errors():
        opened: IO[bytes] = agent.opener().open(url, timeout=TIMEOUT_S)
    return opened


@contextmanager
def _connection_errors() -> Iterator[None]:
    """Convert any error in a request or response to ConnectionError."""
    try:
        yield
    except HTTPError as error:
        detail = detail_of(error)
        raise FilesRefused(detail) if error.code == 403 else ConnectionError(detail) from None
    except (OSError, HTTPException, ValueError) as error:
        raise ConnectionError(str(error)) from None


def _escape_pattern(path: str) -> str:
    """Return a pattern that matches exactly this path."""
    return "".join(f"[{c}]" if c in "*?[" else c for c in path)


def _frames(response: IO[bytes]) -> Iterator[tuple[dict[str, Any], Iterator[bytes]]]:
    while True:
        with _connection_errors():
            line = response.readline()
            if not line:
                return
            head = json.loads(line)
        yield head, _pieces(response, head["bytes"])


def _pieces(response: IO[bytes], left: int) -> Iterator[bytes]:
    while left:
        with _connection_errors():
            data = response.read(min(left, PIECE_BYTES))
        if not data:
            raise ConnectionError("the response was truncated")
        left -= len(data)
        yield data


def fetch_files(
    agents: Iterable[HttpPeer], job: JobRow, pattern: str, directory: Path
) -> list[Path]:
    """Copy each file to `directory/<number>/<its path in the sandbox>`, and return these paths.

    Raises:
        JobFailed: files of successful instances are on agents that do not respond, or were removed
            there, wholly or in part.
        OSError: a file cannot be written.
    """
    listing = list_files(agents, job, pattern)
    if problem := validate_complete(listing, job["done"]):
        raise JobFailed(problem)
    fetched: list[Path] = []
    dropped: dict[int, int] = {}
    try:
        for file, data in read_files(listing.files, job):
            target = directory / str(file.number) / _require_relative(file.path)
            target.parent.mkdir(parents=True, exist_ok=True)
            with target.open("wb") as out:
                out.writelines(data)
            fetched.append(target)
            if file.dropped:
                dropped[file.number] = file.dropped
    except (ConnectionError, ValueError) as error:
        raise JobFailed(f"some files cannot be read: {error}") from None
    if problem := validate_untruncated(job["name"], dropped):
        raise JobFailed(problem)
    return fetched


def _require_relative(path: str) -> PurePosixPath:
    """Parse a path from an agent, rejecting any that would escape the target directory."""
    inside = PurePosixPath(path)
    if inside.is_absolute() or ".." in inside.parts:
        raise ValueError(f"an agent has sent the path {path!r}")
    return inside
