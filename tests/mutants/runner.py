"""A pytest plugin that tries each mutant in a forked process, with the tests that reach it."""

import gc
import os
import pickle
import resource
import signal
import time
import traceback
from collections import defaultdict
from collections.abc import Callable, Iterator
from enum import IntEnum
from functools import partial
from itertools import zip_longest
from pathlib import Path
from types import CodeType, FunctionType
from typing import Final

import pytest
from _pytest.runner import runtestprotocol
from coverage import Coverage, CoverageData
from hypothesis import Phase, settings

from tests.mutants.mutations import Mutant

_MEMORY_BYTES_MAX: Final = 4 * 1024**3


class Verdict(IntEnum):
    """The result of a forked process, which is also its exit code."""

    PASSED = 0
    FAILED = 1
    BROKEN = 2


class MutantRunner:
    """Replaces the main loop of pytest. The tests must start no threads when they are collected.

    Args:
        directory: Receives the coverage and the durations of the tests.

    Attributes:
        survivors: The mutants that no test has noticed.
    """

    def __init__(self, mutants: list[Mutant], directory: Path) -> None:
        self.survivors: list[Mutant] = []
        self._mutants = mutants
        self._coverage_file = directory / "coverage"
        self._durations_file = directory / "durations"
        self._durations_s: dict[str, float] = {}

    def pytest_sessionstart(self) -> None:
        # Any failing example will do, so shrinking it would be wasted time.
        phases = (Phase.explicit, Phase.generate)
        settings.register_profile("mutants", settings(), phases=phases, report_multiple_bugs=False)
        settings.load_profile("mutants")

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        functions = _find_functions()
        gc.freeze()  # A collection in a child would copy all pages of this process.
        baseline = _run_in_child(partial(self._record_coverage, session.items))
        if session.testsfailed or baseline is not Verdict.PASSED:
            pytest.exit("the tests fail without a mutant", returncode=2)
        self._durations_s = pickle.loads(self._durations_file.read_bytes())
        for mutant in self._mutants:
            tests = self._select_tests(mutant, session.items)
            trial = partial(self._try_mutant, mutant, functions[mutant.path.resolve()], tests)
            verdict = _run_in_child(trial)
            if verdict is Verdict.BROKEN:
                pytest.exit(f"cannot try {mutant}", returncode=2)
            if verdict is Verdict.PASSED:
                self.survivors.append(mutant)
                print(f"{mutant} survives {len(tests)} tests", flush=True)
        return True

    def _record_coverage(self, tests: list[pytest.Item]) -> Verdict:
        paths = {str(mutant.path.resolve()) for mutant in self._mutants}
        coverage = Coverage(self._coverage_file, include=paths, config_file=False)
        with coverage.collect():
            for test, successor in zip_longest(tests, tests[1:]):
                coverage.switch_context(test.nodeid)
                began_s = time.process_time()
                if _fails(test, successor):
                    print(f"{test.nodeid} fails", flush=True)
                    return Verdict.FAILED
                self._durations_s[test.nodeid] = time.process_time() - began_s
        coverage.save()
        self._durations_file.write_bytes(pickle.dumps(self._durations_s))
        return Verdict.PASSED

    def _select_tests(self, mutant: Mutant, tests: list[pytest.Item]) -> list[pytest.Item]:
        """Return the tests that execute the mutated lines, the fastest first."""
        coverage = CoverageData(self._coverage_file)
        coverage.read()
        by_line = coverage.contexts_by_lineno(str(mutant.path.resolve()))
        names = {name for line in mutant.lines for name in by_line.get(line, ())}
        selected = [test for test in tests if test.nodeid in names]
        return sorted(selected, key=lambda test: self._durations_s[test.nodeid])

    def _try_mutant(
        self, mutant: Mutant, functions: list[FunctionType], tests: list[pytest.Item]
    ) -> Verdict:
        _install(mutant, functions)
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


def _find_functions() -> dict[Path, list[FunctionType]]:
    """Return all functions of this process by their source file."""
    by_filename: dict[str, list[FunctionType]] = defaultdict(list)
    for candidate in gc.get_objects():
        if type(candidate) is FunctionType:
            by_filename[candidate.__code__.co_filename].append(candidate)
    by_path: dict[Path, list[FunctionType]] = defaultdict(list)
    for filename, functions in by_filename.items():
        by_path[Path(filename).resolve()] += functions
    return by_path


def _install(mutant: Mutant, functions: list[FunctionType]) -> None:
    """Change the functions in place, because other modules have imported them already."""
    mutated = {_identify(code): code for code in _walk_code(mutant.compile())}
    for function in functions:
        code = mutated.get(_identify(function.__code__))
        # A mutant may drop the last use of a variable of a closure.
        if code is not None and code.co_freevars == function.__code__.co_freevars:
            function.__code__ = code


def _identify(code: CodeType) -> tuple[str, int]:
    return code.co_qualname, code.co_firstlineno


def _walk_code(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            if constant.co_name != "<lambda>":  # Several may share a name and a line.
                yield constant
            yield from _walk_code(constant)
