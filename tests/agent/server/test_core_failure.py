"""Failures of the core are noted on disk. `test_refused_orders` has a whole agent that fails."""

from pathlib import Path

import pytest

from tests.harness.agent.one_agent import KEY, OTHER
from trimast.agent.server import core_failure
from trimast.agent.server.core_failure import FAILURES_MAX, PERIOD_MS, FailureHistory
from trimast.model.ids import LaunchId


def test_notes_outlast_the_process(tmp_path: Path) -> None:
    path = tmp_path / "failures"
    assert FailureHistory(path).tasks == []
    assert FailureHistory(path).add([LaunchId(KEY, 7)])
    assert FailureHistory(path).add([LaunchId(OTHER, 8)])
    assert FailureHistory(path).tasks == [LaunchId(KEY, 7), LaunchId(OTHER, 8)]


def test_of_several_tasks_none_is_given_up_yet(tmp_path: Path) -> None:
    path = tmp_path / "failures"
    assert FailureHistory(path).add([LaunchId(KEY, 7), LaunchId(OTHER, 8)])
    assert (FailureHistory(path).tasks, FailureHistory(path).suspects) == ([], [KEY, OTHER])


def test_an_agent_that_fails_too_often_may_not_start_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_ms = 0
    monkeypatch.setattr(core_failure, "monotonic_ms", lambda: now_ms)
    path = tmp_path / "failures"
    may = [FailureHistory(path).add([]) for _ in range(FAILURES_MAX + 1)]
    assert may == [True] * FAILURES_MAX + [False]
    now_ms += PERIOD_MS
    assert FailureHistory(path).add([])


def test_without_a_note_the_agent_would_fail_again(tmp_path: Path) -> None:
    assert not FailureHistory(tmp_path / "missing" / "failures").add([LaunchId(KEY, 7)])


def test_damaged_notes_do_not_keep_the_agent_from_starting(tmp_path: Path) -> None:
    path = tmp_path / "failures"
    path.write_text('{"tasks": [["f"]]}')
    assert FailureHistory(path).tasks == []
