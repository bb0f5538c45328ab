"""The file in which a project says what its jobs get of that which would stay behind.

It has lines such as `send data`, `omit results` and `send $DATABASE_URL`.
"""

import os
import re
from collections.abc import Sequence
from pathlib import Path
lazy import glob

from trimast.jobs.description import BadDescription
from trimast.jobs.environments.sources import sends_local_code
from trimast.jobs.project import find_current_directory
from trimast.jobs.request import JobRequest
from trimast.jobs.selection import ANSWERS
from trimast.jobs.shared_steps import run_once
from trimast.model.jobs.sandbox_paths import is_within


class BadAnswers(BadDescription):
    """The file of answers is invalid."""


def read_answers(root: Path) -> dict[str, bool]:
    """Return whether to send each path from the root, and each `$VARIABLE`. Raises BadAnswers."""
    return run_once(("answers", root), lambda: _parse_answers(root / ANSWERS))


def _parse_answers(path: Path) -> dict[str, bool]:
    try:
        lines = path.read_text(encoding="utf-8-sig").splitlines()
    except FileNotFoundError, PermissionError:
        if not os.path.lexists(path):
            return {}
        raise BadAnswers(f"{path} cannot be read; correct its permissions") from None
    except (OSError, ValueError) as error:
        raise BadAnswers(f"{path} cannot be read as UTF-8 text: {error}") from None
    answers = {}
    for number, line in enumerate(map(str.strip, lines), 1):
        if not line or line.startswith("#"):
            continue
        verb, *subject = line.split(maxsplit=1)
        if verb.lower() not in ("send", "omit") or not subject:
            raise BadAnswers(
                f"{path}:{number}: {line!r} is not an answer (examples: send data, omit $DEBUG)"
            )
        answers[_parse_subject(subject[0], path.parent)] = verb.lower() == "send"
    return answers


def _parse_subject(text: str, root: Path) -> str:
    """Strip quotes and a comment, with which an `omit` line would match nothing."""
    if not os.path.lexists(root / text.lstrip("/")):
        quoted = re.fullmatch(r"""(["'])(.+?)\1(\s+#.*)?""", text)
        text = quoted[2] if quoted else re.split(r"\s+#", text)[0]
    return os.path.normpath(text).lstrip("/")


def write_answer(root: Path, subject: str, *, is_sent: bool) -> None:
    """Add a line to the file. Raises OSError."""
    with open(root / ANSWERS, "a+b") as file:
        file.seek(0)
        separator = "" if file.read()[-1:] in (b"", b"\n") else "\n"
        file.write(f"{separator}{'send' if is_sent else 'omit'} {subject}\n".encode())


def can_send(root: Path, subject: str) -> bool:
    """Return whether a `send` line has an effect. A cloned file must not reach beyond its root."""
    is_inside = not is_within(subject, "..") and not subject.startswith("$")
    return is_inside and os.path.exists(root / subject)


def add_answered_files(job: JobRequest, project: Path | None) -> JobRequest:
    """Return a job with the paths of the `send` lines, less those of the `omit` lines below."""
    if job.inherits_environment or (project is None and not sends_local_code(job)):
        return job
    root = project or find_current_directory()
    answers = read_answers(root)
    sent = [subject for subject, is_sent in answers.items() if is_sent and can_send(root, subject)]
    if not sent:
        return job
    omitted = (subject for subject, is_sent in answers.items() if not is_sent)
    exclude = [pattern for subject in omitted for pattern in _list_patterns(root, subject, sent)]
    files = [str(root / subject) for subject in sent]
    return job._replace(files=[*job.files, *files], exclude=[*job.exclude, *exclude])


def _list_patterns(root: Path, omitted: str, sent: Sequence[str]) -> list[str]:
    """Return the patterns of `exclude` that keep the subject of an `omit` out of the sent paths."""
    if omitted.startswith("*"):
        return [f"{glob.escape(path)}/{omitted}" for path in sent]
    if not any(path == "." or is_within(omitted, path) for path in sent):
        return []
    return [glob.escape(omitted) if os.path.lexists(root / omitted) else omitted]
