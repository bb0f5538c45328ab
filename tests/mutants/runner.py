"""A pytest plugin that tries each mutant in a forked process, with the tests that reach it."""

import gc
import os
import pickle
import resource
import signal
import time
import traceback
from collections.abc import Callable
from enum import IntEnum
from functools import partial
from itertools import zip_longest
from pathlib import Path
from typing import Final

import pytest
from _pytest.runner import runtestprotocol
from hypothesis import Phase, settings

from tests.mutants.mutations import Mutant
from tests.mutants.patches import Functions, find_functions, install_mutant, install_probes

_MEMORY_BYTES_MAX: Final = 4 * 1024**3


class Verdict(IntEnum):
    """The result of a forked process, which is also its exit code."""

    PASSED = 0
    FAILED = 1
    BROKEN = 2


class MutantRunner:
    """Replaces the main loop of pytest. The tests must start no threads when they are collected.

    Args:
        directory: Receives the results of the run without mutants.

    Attributes:
        survivors: The mutants that no test has noticed.
    """

    def __init__(self, mutants: list[Mutant], directory: Path) -> None:
        self.survivors: list[Mutant] = []
        self._mutants = mutants
        self._baseline_file = directory / "baseline"
        self._functions: Functions = {}
        self._durations_s: dict[str, float] = {}

    def pytest_sessionstart(self) -> None:
        # Any failing example will do, so shrinking it would be wasted time.
        phases = (Phase.explicit, Phase.generate)
        settings.register_profile("mutants", settings(), phases=phases, report_multiple_bugs=False)
        settings.load_profile("mutants")

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        self._functions = find_functions()
        gc.freeze()  # A collection in a child would copy all pages of this process.
        baseline = _run_in_child(partial(self._record_baseline, session.items))
        if session.testsfailed or baseline is not Verdict.PASSED:
            pytest.exit("the tests fail without a mutant", returncode=2)
        self._durations_s, reached_by = pickle.loads(self._baseline_file.read_bytes())
        by_speed = sorted(session.items, key=lambda test: self._durations_s[test.nodeid])
        for index, mutant in enumerate(self._mutants):
            tests = [test for test in by_speed if index in reached_by[test.nodeid]]
            verdict = _run_in_child(partial(self._try_mutant, mutant, tests))
            if verdict is Verdict.BROKEN:
                pytest.exit(f"cannot try {mutant}", returncode=2)
            if verdict is Verdict.PASSED:
                self.survivors.append(mutant)
                print(f"{mutant} survives {len(tests)} tests", flush=True)
        return True

    def _record_baseline(self, tests: list[pytest.Item]) -> Verdict:
        """Store the CPU time of each test, and the mutants that it could notice."""
        reached = install_probes(self._mutants, self._functions)
        reached_by: dict[str, set[int]] = {}
        for test, successor in zip_longest(tests, tests[1:]):
            began_s = time.process_time()
            if _fails(test, successor):
                print(f"{test.nodeid} fails", flush=True)
                return Verdict.FAILED
            self._durations_s[test.nodeid] = time.process_time() - began_s
            reached_by[test.nodeid] = set(reached)
            reached.clear()
        self._baseline_file.write_bytes(pickle.dumps((self._durations_s, reached_by)))
        return Verdict.PASSED

    def _try_mutant(self, mutant: Mutant, tests: list[pytest.Item]) -> Verdict:
        install_mutant(mutant, self._functions)
        resource.setrlimit(resource.RLIMIT_DATA, (_MEMORY_BYTES_MAX, _MEMORY_BYTES_MAX))
        for test, successor in zip_longest(tests, tests[1:]):
            # A mutant may loop forever. The limit counts CPU time, so a busy machine kills none.
            signal.setitimer(signal.ITIMER_VIRTUAL, 2 + 5 * self._durations_s[test.nodeid])
            if _fails(test, successor):
                return Verdict.FAILED
        return Verdict.PASSED


def _fails(test: pytest.Item, successor: pytest.Item | None) -> bool:
    reports = runtestprotocol(test, log=False, nextitem=successor)
    return any(report.failed for report in reports)


def _run_in_child(work: Callable[[], Verdict]) -> Verdict:
    pid = os.fork()
    if pid == 0:
        try:
            os._exit(work())
        finally:
            traceback.print_exc()
            os._exit(Verdict.BROKEN)
    _, status = os.waitpid(pid, 0)
    if os.WIFEXITED(status):
        return Verdict(os.WEXITSTATUS(status))
    if os.WTERMSIG(status) == signal.SIGVTALRM:
        return Verdict.FAILED
    return Verdict.BROKEN
