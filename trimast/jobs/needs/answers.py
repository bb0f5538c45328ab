"""Asks which data and variables to send, and keeps the answers in the project.

The file has lines such as `send data`, `omit results` and `send $DATABASE_URL`. A line applies only
to a job whose code names that path or variable.
"""

import os
import shlex
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from trimast.jobs.description import BadDescription
from trimast.jobs.selection import ANSWERS
from trimast.model.strings import printable

Questions = Mapping[str, str]
"""The file that names each subject: a path from the top of the project, or `$VARIABLE`."""

_VERBS: Final = {"send": True, "omit": False}
_PROBLEM: Final = "the job's code names data or variables that would stay on this machine"
_unsaved: Final[dict[Path, dict[str, bool]]] = {}
"""The answers that could not be written, by project. An engine must not ask for each job."""


class Undecided(BadDescription):
    """The user has not said whether to send something that the job's code names."""


def read_answers(root: Path) -> dict[str, bool]:
    """Return whether to send each subject. Raises Undecided."""
    path = root / ANSWERS
    try:
        lines = path.read_text(encoding="utf-8-sig").splitlines()
    except FileNotFoundError:
        lines = []
    except (OSError, ValueError) as error:
        raise Undecided(f"{path} cannot be read as UTF-8 text: {error}") from None
    answers = {}
    for number, line in enumerate(map(str.strip, lines), 1):
        if not line or line.startswith("#"):
            continue
        verb, *subject = line.split(maxsplit=1)
        if verb.lower() not in _VERBS or not subject:
            raise Undecided(
                f"{path}:{number}: {line!r} is not an answer (examples: send data, omit $DEBUG)"
            )
        answers[os.path.normpath(subject[0]).lstrip("/")] = _VERBS[verb.lower()]
    return answers | _unsaved.get(root, {})


def ask(questions: Questions, root: Path, *, can_exclude: bool) -> None:
    """Let the user answer on the terminal, and keep the answers.

    Args:
        can_exclude: `--exclude` with these paths would leave out nothing else.

    Raises:
        Undecided: There is no terminal, or no answer.
    """
    chosen = None
    if all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stderr)):
        chosen = _prompt(questions)
    if chosen is None:
        raise Undecided(describe_questions(questions, root, can_exclude=can_exclude))
    lines = (f"{'send' if subject in chosen else 'omit'} {subject}\n" for subject in questions)
    try:
        with open(root / ANSWERS, "a+b") as file:
            file.seek(0)
            separator = "" if file.read()[-1:] in (b"", b"\n") else "\n"
            file.write((separator + "".join(lines)).encode())
        _say(f"trimast: the answer is kept in {root / ANSWERS}\n")
    except OSError, UnicodeError:
        _unsaved.setdefault(root, {}).update({each: each in chosen for each in questions})


def _prompt(questions: Questions) -> Sequence[str] | None:
    """Return the subjects to send, or None at the end of the input."""
    subjects = {str(number): subject for number, subject in enumerate(questions, 1)}
    _say(f"trimast: {_PROBLEM}:\n")
    for number, subject in subjects.items():
        _say(f"  {number}. {printable(f'{subject}, in {questions[subject]}')}\n")
    if any(subject.startswith("$") for subject in questions):
        _say("The masters store variables unencrypted.\n")
    while True:
        _say("Send them? [y]es, [n]o, or the numbers of those to send: ")
        line = sys.stdin.readline()
        if not line:
            return None
        words = line.lower().replace(",", " ").split()
        if words in (["y"], ["yes"]):
            return list(questions)
        if words in (["n"], ["no"]):
            return []
        if words and all(word in subjects for word in words):
            return [subjects[word] for word in words]


def _say(text: str) -> None:
    sys.stderr.write(text)
    sys.stderr.flush()


def describe_questions(questions: Questions, root: Path, *, can_exclude: bool) -> str:
    """Return the problem with both remedies, for this submission and for all."""
    paths = [subject for subject in questions if not subject.startswith("$")]
    names = [subject[1:] for subject in questions if subject.startswith("$")]
    sending = [f"--file {shlex.quote(os.path.relpath(root / path))}" for path in paths]
    sending += [f"--env {name}" for name in names]
    omitting = [f"--exclude {shlex.quote(path)}" for path in paths if can_exclude]
    omitting += [f"unset {name}" for name in names]
    subjects = "; ".join(f"{subject}, in {source}" for subject, source in questions.items())
    remedies = [f"To send them: {' '.join(sending)} (`files` and `env` in Python)"]
    if omitting:
        remedies.append(f"To leave them out: {', '.join(omitting).replace(', --', ' --')}")
    first = next(iter(questions))
    remedies.append(
        f"To decide once, add a line for each to {os.path.relpath(root / ANSWERS)}:"
        f" `send {first}`, or `omit {first}` to leave it out"
    )
    return f"{_PROBLEM}: {subjects}. {'. '.join(remedies)}"
