"""The files and finished jobs with which the cases work. Each is made once for a cluster."""

import os
from functools import cache
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from tests.bench.features.station import Interface, Station
from trimast.model.units import MIB


class Results(NamedTuple):
    """A finished job, and a directory with the same files as its results."""

    job: str
    directory: Path


def write_project(station: Station, files: int, seed: int) -> Path:
    """Return a new tree like that of a code base: small files, in directories of ten."""
    random = Random(seed)
    root = station.new_directory()
    for number in range(files):
        path = root / f"package{number // 200}" / f"part{number // 10}" / f"module{number}.py"
        path.parent.mkdir(parents=True, exist_ok=True)
        lines = round(random.lognormvariate(3.6, 1))
        path.write_text("".join(f"x{n} = '{random.randbytes(30).hex()}'\n" for n in range(lines)))
    return root


def write_data(station: Station, mib: int) -> Path:
    """Return a new directory with one file, `data`, that no master has seen."""
    root = station.new_directory()
    with (root / "data").open("wb") as file:
        file.writelines([os.urandom(MIB)] * mib)
    return root


@cache
def run_instances(station: Station, count: int) -> Results:
    """Run an array whose instances print a line and write a `result.json`."""
    script = 'echo {}; echo "{\\"loss\\": $TRIMAST_TASK_NUMBER}" > result.json'
    return _run(station, script, count=count, cpus=0.25)


@cache
def run_with_files(station: Station, files: int) -> Results:
    return _run(station, describe_files(files))


def describe_files(files: int) -> str:
    """Return a script that writes small files, in directories of a hundred at most."""
    directories = max(1, files // 100)
    split = f"head -c {files // directories}K /dev/urandom | split -b 1K - part$n/"
    return f"for n in $(seq {directories}); do mkdir part$n; {split}; done"


@cache
def run_with_data(station: Station, mib: int) -> Results:
    return _run(station, f"head -c {mib}M /dev/urandom > data")


@cache
def run_with_log(station: Station, lines: int) -> Results:
    return _run(station, f"seq -f 'step %.0f: the loss is small, and all is well' {lines}")


@cache
def run_jobs(station: Station, count: int) -> None:
    """Make sure that this many jobs with different names have run."""
    jobs = f"(dict(name=f'r{count}-{{n}}', command=['true'], cpus=0.25) for n in range({count}))"
    station.python(f"from trimast.jobs import wait_all; wait_all(submit_all({jobs}))")


def _run(station: Station, script: str, **fields: Any) -> Results:
    name, _ = station.submit(Interface.HTTP, command=["sh", "-c", script], **fields)
    directory = station.new_directory()
    station.cli("job", "fetch", name, directory)
    return Results(name, directory)
