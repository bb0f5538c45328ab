"""Reads traces in the Standard Workload Format.

Source: Chapin et al., "Benchmarks and Standards for the Evaluation of Parallel Job Schedulers",
JSSPP 1999.
"""

import gzip
import math
import zlib
from collections import Counter
from pathlib import Path
from typing import Final, NamedTuple

_GZIP_MAGIC: Final = b"\x1f\x8b"
_FIELD_COUNT: Final = 18
_USED_FIELD_COUNT: Final = 12
_LIMIT_MAX_S: Final = 365 * 24 * 3600
"""A larger time limit stands for none."""
_PARTIAL_EXECUTIONS: Final = (2, 3, 4)
"""The statuses of lines that repeat a part of a job which has a summary line too."""


class TraceError(Exception):
    """A trace cannot be read or replayed."""


class Job(NamedTuple):
    """A job of a trace. Its line identifies it, since some traces repeat job numbers."""

    submit_s: int
    line: int
    run_s: int
    processors: int
    limit_s: int | None
    user: int


class Trace(NamedTuple):
    """The usable jobs in the order of submission, and how many were skipped or changed, and why."""

    jobs: list[Job]
    processors: int
    notes: Counter[str]


def read_trace(path: Path, processors: int | None = None) -> Trace:
    """Read a plain or gzipped trace, or raise `TraceError`.

    Args:
        processors: The size of the machine. The default is the header `MaxProcs`, else `MaxNodes`,
            but then at least the size of the widest job.
    """
    headers: dict[str, int] = {}
    jobs: list[Job] = []
    notes = Counter[str]()
    for number, line in enumerate(_read_text(path).split("\n"), start=1):
        content, _, comment = line.partition(";")
        words = comment.replace(":", " ").split()
        if len(words) >= 2 and words[1].isdecimal():
            headers.setdefault(words[0], int(words[1]))
        if not content.strip():
            continue
        try:
            job = _parse_job(number, content.split(), notes)
        except ValueError, OverflowError:
            problem = f"expected the {_FIELD_COUNT} numbers of a job, but found {content[:80]!r}"
            raise TraceError(f"{path}:{number}: {problem}; correct or remove the line") from None
        if job is not None:
            jobs.append(job)
    widest = max((job.processors for job in jobs), default=0)
    processors = processors or headers.get("MaxProcs") or max(headers.get("MaxNodes", 0), widest)
    usable = sorted(job for job in jobs if job.processors <= processors)
    notes["skipped: wider than the machine"] = len(jobs) - len(usable)
    if not usable:
        reasons = "".join(f"; {count} {note}" for note, count in (+notes).items())
        raise TraceError(f"{path} has no usable job{reasons}")
    return Trace(usable, processors, +notes)


def _read_text(path: Path) -> str:
    try:
        data = path.read_bytes()
        if data.startswith(_GZIP_MAGIC):
            data = gzip.decompress(data)
    except (OSError, EOFError, zlib.error) as error:
        raise TraceError(f"cannot read {path}: {error}") from None
    return data.decode("utf-8-sig", errors="replace")


def _parse_job(line: int, fields: list[str], notes: Counter[str]) -> Job | None:
    """Return the job of a line, or None if it is unusable. An unknown value is -1."""
    numbers = [math.ceil(float(field)) for field in fields[:_USED_FIELD_COUNT]]
    _, submit_s, _, run_s, allocated, _, _, requested, limit_s, _, status, user = numbers
    processors = requested if requested > 0 else allocated
    defects = {
        "part of another job": status in _PARTIAL_EXECUTIONS,
        "no submission time": submit_s < 0,
        "no run time": run_s <= 0,
        "no processors": processors <= 0,
    }
    for defect, is_present in defects.items():
        if is_present:
            notes[f"skipped: {defect}"] += 1
            return None
    job = Job(submit_s, line, run_s, processors, limit_s=None, user=user)
    if not 0 < limit_s <= _LIMIT_MAX_S:
        notes["without a time limit"] += 1
        return job
    if run_s > limit_s:
        notes["stopped at the time limit"] += 1
    return job._replace(run_s=min(run_s, limit_s), limit_s=limit_s)
