"""Runs a part, and records what has happened."""

import os
import shlex
import subprocess
import time
from dataclasses import replace
from pathlib import Path
from typing import Final

from tests.harness.foreground import run_to_completion
from tests.release_check.history import History, Revision, Run
from tests.release_check.output import parse_output
from tests.release_check.parts import Part

_WITHHELD_VARIABLES: Final = {
    *("MAKEFLAGS", "MAKELEVEL", "MAKEOVERRIDES", "MFLAGS"),
    *("ONLY", "SHARD", "PYTEST_ADDOPTS", "RECORD_BYTES", "REWRITE"),
    *("PROFILE", "SEED", "SEEDS", "SEED_OFFSET", "SNAPSHOT_SEEDS"),
}
"""They would make a suite test less. Make exports its arguments, such as our own ONLY."""


def read_revision(checkout: Path) -> Revision:
    def git(*arguments: str) -> str:
        command = ["git", "--no-optional-locks", *arguments]
        return subprocess.check_output(command, cwd=checkout, text=True).strip()

    changes = git("status", "--porcelain")
    return Revision(git("rev-parse", "--short=8", "HEAD"), is_dirty=bool(changes))


def run_part(checkout: Path, part: Part, lock_fd: int) -> None:
    history = History(checkout, part)
    revision = read_revision(checkout)
    run = Run(history.last_number() + 1, part.command, revision)
    history.save(run)
    log_path = history.log_path(run)
    print(f"{part.name}: {shlex.join(part.command)} > {log_path}", flush=True)

    inherited = {name: text for name, text in os.environ.items() if name not in _WITHHELD_VARIABLES}
    began_s = time.monotonic()
    with log_path.open("ab") as log:
        exit_code = run_to_completion(
            part.command,
            cwd=checkout,
            # The output is parsed, so it must be in English and without colors.
            env=inherited | {"LANGUAGE": "en", "PY_COLORS": "0"},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            # If only this process is killed, the part must stay locked until its tests exit.
            pass_fds=[lock_fd],
        )

    if read_revision(checkout) != revision:
        revision = replace(revision, is_dirty=True)
    run = replace(
        run,
        revision=revision,
        exit_code=exit_code,
        duration_s=round(time.monotonic() - began_s),
        findings=parse_output(log_path.read_text(encoding="utf-8", errors="replace")),
    )
    history.save(run)
    print(f"{part.name}: {run.result}", flush=True)
