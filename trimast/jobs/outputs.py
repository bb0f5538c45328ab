"""Reads the output and files of exactly the attempts that the masters name.

Every function returns what it has read together with the gaps, and the caller decides whether a
gap is an error. An instance is either complete or has a gap.
"""

import os
from collections.abc import Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from fnmatch import fnmatchcase
from pathlib import Path, PurePosixPath
from typing import Final

from trimast.jobs.agent_files import TIMEOUT_S, FilesRefused, JobFile, read_from_agent
from trimast.jobs.api import JobApi
from trimast.jobs.locations import TRUNCATED, Gaps, JobLocations, Location, locate, require_same_job
from trimast.jobs.stored_files import Consumer, find_lost, read_from_store
from trimast.model.jobs.choices import LOST_MAX
from trimast.model.jobs.patterns import escape_pattern
from trimast.net.errors import ClusterError
from trimast.net.responses import JobRow
from trimast.stores.result_store import is_agent_asked

PARALLEL_AGENTS_MAX: Final = 16
STALE_SHOWN: Final = 3
UNREACHABLE_TIMEOUT_S: Final = 3.0
"""The timeout for an agent that the masters cannot reach. This client may still reach it."""
STORED_TIMEOUT_S: Final = 10.0
"""The timeout for an agent whose files are also in a store."""


def read_files(
    found: JobLocations, pattern: str, consume: Consumer, *, is_listing: bool = False
) -> Gaps:
    """Pass the matching files of all attempts that have started to `consume`.

    Discard what it has received of instances with a gap, unless they are merely truncated.

    Args:
        pattern: Such as `*.npy`; `*` also matches `/`.
        is_listing: Leave out the contents.
    """
    gaps = Gaps()
    started = [location for location in found.locations if location.attempt is not None]

    def read(location: Location) -> Gaps:
        return _read_location(found.job, location, pattern, consume, is_listing=is_listing)

    with ThreadPoolExecutor(PARALLEL_AGENTS_MAX) as pool:
        if len(started) > 1:
            results = pool.map(read, started)
        else:
            results = map(read, started)
        for location_gaps in results:
            gaps.merge(location_gaps)
    return gaps


def _read_location(
    job: JobRow, location: Location, pattern: str, consume: Consumer, *, is_listing: bool
) -> Gaps:
    """Read from the agent while it is active, and from the store what it does not deliver."""
    gaps = Gaps()
    first = Gaps()
    if is_agent_asked(location.agent_state, is_stored=location.is_stored):
        first = _read_agent(job, location, pattern, consume, is_listing=is_listing)
        left = first.by_number.keys() - first.truncated
        if left and location.refusal:  # Whatever else is wrong, trying again would not help.
            return Gaps({location.refusal: sorted(left)}, is_refused=True)
        if not (location.is_stored and left):
            return first
        location = replace(location, numbers=sorted(left))
        gaps.is_transient = first.is_transient
        for number in first.truncated:
            gaps.add_truncated(number)
    stored = read_from_store(job, location, pattern, consume, is_listing=is_listing)
    if first.is_refused:  # Say why neither has delivered.
        refusal = next(reversed(first.by_reason))
        by_reason: dict[str, list[int]] = {}
        for reason, numbers in stored.by_reason.items():
            if reason == TRUNCATED:
                by_reason[reason] = numbers
            else:
                by_reason[f"{refusal}; {reason}"] = numbers
        stored.by_reason = by_reason
    if first.is_transient or first.is_refused:
        stored.lost.clear()  # The agent may still have them.
    gaps.is_transient &= bool(stored.by_number.keys() - stored.truncated)
    gaps.merge(stored)
    return gaps


def _read_agent(
    job: JobRow, location: Location, pattern: str, consume: Consumer, *, is_listing: bool
) -> Gaps:
    gaps = Gaps()
    left = dict.fromkeys(location.numbers)
    name = f"agent {location.agent_id}"
    if location.agent is None:
        is_removed = location.agent_state == "removed"
        if is_removed:
            reason = f"{name} was removed"
        else:
            reason = f"{name} has no HTTP server"
        gaps.add(left, reason, is_lost=is_removed and location.is_decided)
        return gaps
    is_active = location.agent_state == "active"
    dropped = set[int]()
    timeout_s: float = TIMEOUT_S
    if not is_active:
        timeout_s = UNREACHABLE_TIMEOUT_S
    elif location.is_stored:
        timeout_s = STORED_TIMEOUT_S
    causes: list[str] = []
    try:
        for file, contents in read_from_agent(
            location.agent,
            job,
            pattern,
            location.numbers,
            location.attempt,
            is_listing=is_listing,
            timeout_s=timeout_s,
            on_deleted=causes.append,
        ):
            if file.number not in left or file.attempt != location.attempt:
                raise ConnectionError("it has sent an attempt that was not requested")
            if file.path:
                if file.dropped:
                    dropped.add(file.number)
                consume(location, file, contents)
                continue
            del left[file.number]
            if file.error:
                gaps.add([file.number], f"on {name}, {file.error}")
            elif file.number in dropped:
                gaps.add_truncated(file.number)
    except FilesRefused as error:
        gaps.add(left, str(error))
        gaps.is_refused = True
    except ConnectionError as error:
        state = "does not respond" if is_active else "is unreachable"
        reason = f"{name} at {location.agent} {state} ({error})"
        gaps.add(left, reason, is_lost=location.is_decided and not is_active)
        gaps.is_transient = is_active and bool(left)
    else:
        if location.has_output:
            if causes:
                cause = f": {causes[-1]}"
            else:
                cause = "; see --sandboxes-max and the free disk"
            reason = f"{name} no longer has its sandbox{cause}"
            gaps.add(left, reason, is_lost=location.is_decided)
    return gaps


def collect(found: JobLocations, path: str) -> tuple[dict[int, bytes], Gaps]:
    """Return the contents of one file, for each instance that has written it, sorted by number."""
    contents: dict[int, bytes] = {}
    links: list[int] = []

    def consume(_location: Location, file: JobFile, data: Iterator[bytes]) -> None:
        if file.link:
            links.append(file.number)
        else:
            contents[file.number] = b"".join(data)

    gaps = read_files(found, escape_pattern(path), consume)
    gaps.add(links, f"{path} is a symbolic link; name the file that it points to")
    broken = gaps.by_number.keys() - gaps.truncated
    if path in ("stdout", "stderr"):  # Every process has these, unless it has deleted them.
        done = (n for location in found.in_states("done").locations for n in location.numbers)
        unstarted = (
            location for location in found.in_states("failed").locations if not location.has_output
        )
        contents = {n: b"" for location in unstarted for n in location.numbers} | contents
        gaps.add([n for n in done if n not in contents and n not in broken], f"it deleted {path}")
    return {number: contents[number] for number in sorted(contents.keys() - broken)}, gaps


def fetch(found: JobLocations, pattern: str, directory: Path) -> tuple[list[Path], Gaps]:
    """Copy each file to `directory/<number>/<its path in the sandbox>`, and return these paths.

    Raises:
        OSError: A file cannot be written.
    """
    written: dict[Path, JobFile] = {}

    def consume(_location: Location, file: JobFile, data: Iterator[bytes]) -> None:
        target = _prepare_target(directory / str(file.number), file.path)
        written[target] = file
        if not file.link:
            mode = 0o777 if file.is_executable else 0o666
            with open(os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as out:
                try:
                    out.writelines(data)
                except BaseException:
                    del written[target]
                    target.unlink()
                    raise

    gaps = read_files(found, pattern, consume)
    broken = gaps.by_number.keys() - gaps.truncated
    fetched = list[Path]()
    for target, file in sorted(written.items(), key=lambda item: (item[1].number, item[1].path)):
        if file.number in broken:
            target.unlink(missing_ok=True)
            continue
        if file.link:  # Links are created last, so that no file is written through one.
            _prepare_target(directory / str(file.number), file.path).symlink_to(file.link)
        fetched.append(target)
    return fetched, gaps


def find_stale(
    found: JobLocations, pattern: str, directory: Path, fetched: Collection[Path]
) -> list[Path]:
    """Return the files in `directory/<number>/` that match the pattern, but were not fetched."""
    numbers = {str(number) for location in found.locations for number in location.numbers}
    known = set(fetched)
    stale = list[Path]()
    is_whole = found.is_whole
    for root in directory.glob("[0-9]*"):
        if root.name in numbers or (is_whole and root.name.isdecimal()):
            paths = (Path(parent, name) for parent, _, names in os.walk(root) for name in names)
            others = (path for path in paths if path not in known)
            stale += (path for path in others if fnmatchcase(str(path.relative_to(root)), pattern))
    return stale


def validate_not_stale(job: JobRow, stale: Sequence[Path]) -> str | None:
    """Return an error if there are stale files. They may be the user's own, so they are kept."""
    if not stale:
        return None
    shown = ", ".join(map(str, sorted(stale)[:STALE_SHOWN]))
    if len(stale) > STALE_SHOWN:
        shown += f", ... ({len(stale):,} in all)"
    return (
        f"the output of {job['name']} was copied, but is mixed with files that were there before: "
        f"{shown}; delete them, or use an empty directory"
    )


def _prepare_target(root: Path, path: str) -> Path:
    """Create the parents of a file from an agent, and remove the links and file in its way."""
    parts = PurePosixPath(path).parts
    if not parts or parts[0].startswith("/") or ".." in parts:
        raise ConnectionError(f"it has sent the path {path!r}")
    root.mkdir(parents=True, exist_ok=True)
    for part in parts[:-1]:
        root /= part
        if root.is_symlink():
            root.unlink()
        root.mkdir(exist_ok=True)
    target = root / parts[-1]
    target.unlink(missing_ok=True)
    return target


def confirm_job(client: JobApi, found: JobLocations) -> None:
    """Raise ResultsMissing if the files that were read may be those of a later job of this name."""
    require_same_job(found.job, client.states([found.job["name"]])[0])


def retry_lost(client: JobApi, name: str) -> tuple[list[int], bool]:
    """Retry a job, including its lost results. Return those, and whether anything will run.

    Raises:
        ClusterError: It is not known whether some results still exist. Nothing was retried.
    """
    found = locate(client, name).in_states("done")
    gaps = read_files(found, "stdout", lambda *_: None, is_listing=True)
    gaps.lost |= find_lost(found)  # Jobs that take them as input need those in the store.
    known = gaps.lost | gaps.truncated
    unknown = Gaps({r: ns for r, ns in gaps.by_reason.items() if not known.issuperset(ns)})
    if unknown:
        lines = [f"cannot tell which results of {name} are lost:", *unknown.describe()]
        wait = ["try again when the agent is back, or is listed as unreachable"]
        raise ClusterError("\n  ".join(lines + wait * gaps.is_transient))
    lost = sorted(
        (n, location.attempt)
        for location in found.only(gaps.lost).locations
        for n in location.numbers
    )
    confirm_job(client, found)
    results = [
        client.control(found.job["name"], "retry", lost=lost[begin : begin + LOST_MAX])
        for begin in range(0, len(lost) or 1, LOST_MAX)
    ]
    return sorted(gaps.lost), any(result["is_changed"] for result in results)
