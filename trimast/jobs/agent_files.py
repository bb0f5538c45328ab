"""Reads the files of a job's instances from one agent; agent/sandbox/job_files.py is the server."""

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from http.client import HTTPException
from io import BufferedReader
from typing import IO, Final, NamedTuple
from urllib.error import HTTPError
from urllib.parse import quote, urlencode

from trimast.model.jobs.choices import DELETED_HEADER
from trimast.net.http_peer import HttpPeer, detail_of
from trimast.net.responses import JobRow

INSTANCES_PER_REQUEST: Final = 750
"""This bounds the length of the URL."""
PIECE_BYTES: Final = 1024 * 1024
TIMEOUT_S: Final = 30.0


class JobFile(NamedTuple):
    """A file of one attempt. One without a path marks the end of that attempt's files.

    Attributes:
        fence: Identifies the launch, even among jobs with the same name. It is 0 in a store.
        path: Relative to the sandbox.
        dropped: How many bytes of a long stdout or stderr the agent has deleted.
        is_executable: Whether its owner may execute it.
        link: The target of a symbolic link, or "" for a regular file.
        error: At the end of an attempt's files, why they are incomplete; or "".
    """

    number: int
    attempt: int
    fence: int
    path: str = ""
    size: int = 0
    dropped: int = 0
    is_executable: bool = False
    link: str = ""
    error: str = ""


class FilesRefused(ConnectionError):
    """An agent denied this user access to the job's files. The message gives the reason."""


def read_from_agent(
    agent: HttpPeer,
    job: JobRow,
    pattern: str,
    numbers: Sequence[int] = (),
    attempt: int | None = None,
    *,
    is_listing: bool = False,
    timeout_s: float = TIMEOUT_S,
    on_deleted: Callable[[str], object] = lambda _reason: None,
) -> Iterator[tuple[JobFile, Iterator[bytes]]]:
    """Yield the matching files with their contents, and an end mark for each sandbox.

    Args:
        pattern: Such as `*.npy`; `*` also matches `/`.
        numbers: The instances to read, or () for all.
        attempt: The attempt to read, or None for the newest that this agent has.
        is_listing: Leave out the contents.
        on_deleted: Receives the reason if the agent has deleted sandboxes of the job.

    Raises:
        ConnectionError: The agent does not respond, or its response is cut off.
    """
    query: dict[str, str | int] = {"pattern": pattern, "since": job["index"]}
    if attempt is not None:
        query["attempt"] = attempt
    if is_listing:
        query["list"] = 1
    for begin in range(0, len(numbers) or 1, INSTANCES_PER_REQUEST):
        chosen = ",".join(map(str, numbers[begin : begin + INSTANCES_PER_REQUEST]))
        path = f"/jobs/{quote(job['name'], safe='')}/files?{urlencode(query)}&numbers={chosen}"
        with _connection_errors():
            opened = agent.opener().open(str(agent.url(path)), timeout=timeout_s)
        if reason := opened.headers.get(DELETED_HEADER):
            on_deleted(reason)
        # Without a buffer, `readline` takes a chunked response that was cut off for a whole one.
        with BufferedReader(opened, 64 * 1024) as response:
            while (file := _read_header(response)) is not None:
                content_bytes = 0 if is_listing else file.size
                contents = _pieces(response, content_bytes)
                yield file, contents
                # Skip what the caller has not read, since the next header follows it.
                for _ in contents:
                    pass
            if getattr(opened, "length", None):
                raise ConnectionError("the response was truncated")


def _read_header(response: IO[bytes]) -> JobFile | None:
    try:
        line = response.readline()
        if not line:
            return None
        return JobFile(**json.loads(line))
    except (OSError, HTTPException, ValueError, TypeError) as error:
        raise ConnectionError(str(error)) from None


def _pieces(response: IO[bytes], left: int) -> Iterator[bytes]:
    while left:
        try:
            data = response.read(min(left, PIECE_BYTES))
        except (OSError, HTTPException, ValueError) as error:
            raise ConnectionError(str(error)) from None
        if not data:
            raise ConnectionError("the response was truncated")
        left -= len(data)
        yield data


@contextmanager
def _connection_errors() -> Iterator[None]:
    """Convert any error in a request or response to ConnectionError."""
    try:
        yield
    except HTTPError as error:
        detail = detail_of(error)
        if error.code == 403:
            raise FilesRefused(detail) from None
        raise ConnectionError(detail) from None
    except (OSError, HTTPException, ValueError) as error:
        raise ConnectionError(str(getattr(error, "reason", error))) from None
