"""Records the files of each step, so that a later run can stop the steps that are in its way.

Snakemake locks the files of a run, but `--unlock` removes the locks while steps may still run.
The records are in the temporary directory of their run, which remains if the run is killed.
"""

import json
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any


def record_claim(directory: Path, job_name: str, step: Any) -> None:
    """Record the inputs and outputs of a step or a group. Call this before submitting its job."""
    files = [file for member in _members_of(step) for file in (*member.input, *member.output)]
    paths = [os.path.abspath(file) for file in files]
    (directory / f"{job_name}.json").write_text(json.dumps(paths))


class EarlierClaims:
    """The files that the steps of other runs in the current directory use.

    Args:
        job_names: The unfinished jobs of all workflows.
    """

    def __init__(self, job_names: Iterable[str]) -> None:
        unfinished = set(job_names)
        self._jobs_by_path: dict[str, list[str]] = {}
        for record in Path(".snakemake").glob("tmp.*/*.json"):
            if record.stem not in unfinished:
                continue
            with suppress(FileNotFoundError):  # Its run has just finished.
                for path in json.loads(record.read_text()):
                    self._jobs_by_path.setdefault(path, []).append(record.stem)

    def take_over(self, steps: Iterable[Any]) -> set[str]:
        """Drop the claims on the outputs of these steps, and return the jobs that have to stop."""
        job_names: set[str] = set()
        for step in steps:
            for member in _members_of(step):
                for file in member.output:
                    job_names.update(self._jobs_by_path.pop(os.path.abspath(file), ()))
        return job_names


def _members_of(step: Any) -> list[Any]:
    if step.is_group():
        return list(step.jobs)
    return [step]
