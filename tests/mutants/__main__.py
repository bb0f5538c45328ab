"""Tries a random sample of mutants, and lists those that the tests do not notice."""

import argparse
import random
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.mutants.mutations import Mutant, list_mutants
from tests.mutants.runner import MutantRunner


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--source", type=Path, nargs="+", required=True, help="files or directories"
    )
    parser.add_argument("--count", type=int, default=100, help="the size of the sample")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6))
    parser.add_argument("pytest_arguments", nargs="+", help="the tests to run, after --")
    arguments = parser.parse_args()

    mutants = [mutant for source in arguments.source for mutant in _list_mutants_in(source)]
    if not mutants:
        parser.error("--source has no code to mutate")
    sample = random.Random(arguments.seed).sample(mutants, min(arguments.count, len(mutants)))
    print(
        f"Trying {len(sample)} of {len(mutants)} mutants, with seed {arguments.seed}.", flush=True
    )
    with TemporaryDirectory() as directory:
        runner = MutantRunner(sample, Path(directory))
        options = ["-qq", "--tb=no", "--assert=plain", f"--basetemp={directory}/tests"]
        exit_code = pytest.main([*options, *arguments.pytest_arguments], plugins=[runner])
    if exit_code == pytest.ExitCode.OK:
        print(f"The tests kill {len(sample) - len(runner.survivors)} of {len(sample)} mutants.")
    return exit_code


def _list_mutants_in(source: Path) -> list[Mutant]:
    if source.is_file():
        return list_mutants(source)
    return [mutant for path in sorted(source.rglob("*.py")) for mutant in list_mutants(path)]


sys.exit(main())
