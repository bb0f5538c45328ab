"""The environment of a forked task, and failed starts."""

import resource
import signal
from pathlib import Path

import pytest

from tests.harness.launcher.rig import Rig
from trimast.agent.launcher import fork


@pytest.mark.parametrize("program", ["/no/such/program", "no-such-program"])
def test_a_failed_start_is_reported(shared_held: Rig, program: str) -> None:
    shared_held.start("t", "", program=program)
    failed = shared_held.next()
    assert (failed["phase"], failed["launch"]) == ("failed", "t")
    assert f"No such file or directory: '{program}'" in failed["reason"]


def test_a_task_has_default_limits_and_signals(shared_held: Rig) -> None:
    shared_held.start("t", "ulimit -n; trap; grep SigIgn /proc/$$/status")
    shared_held.next()
    shared_held.next()
    limit, ignored = (shared_held.boxes / "t.stdout").read_text().splitlines()
    assert int(limit) == resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    # The C library reserves two signals, and the test runner may ignore them.
    settable = sum(1 << (number - 1) for number in signal.valid_signals())
    assert int(ignored.split()[1], 16) & settable == 0


def test_a_task_has_three_files_open(shared_held: Rig) -> None:
    shared_held.start("t", "", program="/bin/ls", arguments=["ls", "/proc/self/fd"])
    shared_held.next()
    shared_held.next()
    # And the directory that is being listed.
    assert (shared_held.boxes / "t.stdout").read_text().split() == ["0", "1", "2", "3"]


@pytest.mark.parametrize(("inherited", "own"), [("-900", "0"), ("0\n", "0\n"), ("300", "300")])
def test_a_task_does_not_inherit_the_agents_protection_from_the_oom_killer(
    inherited: str, own: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    score = tmp_path / "oom_score_adj"
    score.write_text(inherited)
    monkeypatch.setattr(fork, "OOM_SCORE_ADJ", str(score))
    fork.reset_oom_score()
    assert score.read_text() == own
