"""Copies the files of a job's instances into a local directory."""

from collections.abc import Iterable
from pathlib import Path, PurePosixPath

from protos.trimast.v1.jobs_pb2 import JobRow
from trimast.edge.http_peer import HttpPeer
from trimast.jobs.errors import JobFailed
from trimast.jobs.outputs import list_files, read_files, validate_complete, validate_untruncated


def fetch_files(agents: Iterable[HttpPeer], job: JobRow, pattern: str, folder: Path) -> list[Path]:
    """Copy each file to `folder/<number>/<its path in the sandbox>`, and return these paths.

    Raises:
        JobFailed: files of successful instances are on agents that do not respond, or were removed
            there, wholly or in part.
        OSError: a file cannot be written.
    """
    listing = list_files(agents, job, pattern)
    if problem := validate_complete(listing, job.done):
        raise JobFailed(problem)
    fetched: list[Path] = []
    dropped: dict[int, int] = {}
    try:
        for file, data in read_files(listing.files, job):
            target = folder / str(file.number) / _require_relative(file.path)
            target.parent.mkdir(parents=True, exist_ok=True)
            with target.open("wb") as out:
                out.writelines(data)
            fetched.append(target)
            if file.dropped:
                dropped[file.number] = file.dropped
    except (ConnectionError, ValueError) as error:
        raise JobFailed(f"some files cannot be read: {error}") from None
    if problem := validate_untruncated(job.name, dropped):
        raise JobFailed(problem)
    return fetched


def _require_relative(path: str) -> PurePosixPath:
    """Parse a path from an agent, rejecting any that would escape the target directory."""
    inside = PurePosixPath(path)
    if inside.is_absolute() or ".." in inside.parts:
        raise ValueError(f"an agent has sent the path {path!r}")
    return inside
