"""Asks whether to send a file for lack of which the job of `trimast run` has failed."""

import sys
from pathlib import Path

import click

from trimast.cli.errors import Failed
from trimast.jobs.answers import can_send, read_answers, write_answer
from trimast.jobs.environments.sources import choose_for_command
from trimast.jobs.request import JobRequest
from trimast.jobs.selection import ANSWERS
from trimast.net.client.responses import JobDetails


def find_omitted_subject(ended: JobDetails) -> str | None:
    """Return the path for lack of which an instance has failed, as an answer would name it."""
    rows = (row for row in ended["failures"] if row["reason"] == "file_omitted")
    return next((row["last_error_line"] for row in rows), None)


def ask_about_omitted_file(job: JobRequest, ended: JobDetails) -> bool:
    """Keep the user's answer in the project. Return whether to submit the job again."""
    subject = find_omitted_subject(ended)
    has_terminal = all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stderr))
    if subject is None or not has_terminal:
        return False
    root = choose_for_command(job).project or Path.cwd()
    if subject in read_answers(root) or not can_send(root, subject):
        return False
    while True:
        question = f"trimast: [s]end or [o]mit {subject}, and run the job again? Or [q]uit: "
        click.echo(question, err=True, nl=False)
        answer = (sys.stdin.readline() or "q").strip().lower()
        if answer in ("q", "quit"):
            return False
        if answer in ("s", "send", "o", "omit"):
            break
    try:
        write_answer(root, subject, is_sent=answer.startswith("s"))
    except OSError as error:
        raise Failed(f"cannot write {root / ANSWERS}: {error.strerror}") from None
    click.echo(f"trimast: the answer is kept in {root / ANSWERS}", err=True)
    return True
