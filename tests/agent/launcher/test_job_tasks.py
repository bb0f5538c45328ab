"""The launcher treats the tasks of jobs differently. Their names here begin with "job"."""

import os
import shlex
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.launcher.cgroup_root import cgroup_root, find_cgroup_files
from tests.harness.launcher.reports import output, report
from tests.harness.launcher.rig import BOUNDS, Rig, await_that, is_alive, kept_rig

UNTIL_GO = "until test -e go; do sleep 0.01; done"


def python(code: str) -> str:
    return f"{sys.executable} -S -c {shlex.quote(code)}"


HOG = python("x = b'x' * (100 << 20)")


@pytest.fixture
def rig(tmp_path: Path, has_cgroups: bool) -> Iterator[Rig]:
    if not has_cgroups:
        pytest.skip("needs cgroups")
    rig = Rig(tmp_path, root=cgroup_root(tmp_path))
    rig.connect()
    try:
        yield rig
    finally:
        rig.close()


@pytest.fixture(params=[False, True], ids=["without_cgroups", "with_cgroups"])
def kept(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Rig]:
    yield from kept_rig(tmp_path, cgroup_root(tmp_path) if request.param else "")


@pytest.mark.parametrize("rest", ["| wc -l", "; sleep 600"], ids=["succeeds", "hangs"])
def test_a_kill_of_any_process_for_memory_is_reported(rig: Rig, rest: str) -> None:
    rig.start("job", f"{HOG} {rest}")
    assert report(rig, "job")["memory"][0] == 32 << 20


def test_a_task_without_a_request_is_the_first_victim_of_a_full_machine(rig: Rig) -> None:
    # The parent of the launcher's cgroups stands for the machine.
    for name in ("memory.limit_in_bytes", "memory.memsw.limit_in_bytes", "memory.max"):
        for file in find_cgroup_files(f"{rig.root}/{name}"):
            file.write_text(str(180 << 20))
    for file in find_cgroup_files(f"{rig.root}/memory.swap.max"):
        file.write_text("0")
    holds = "import os, time\nx = b'x' * (110 << 20)\nprint(1, flush=True)\n"
    holds += "while not os.path.exists('go'): time.sleep(0.01)"
    rig.start("job-large", python(holds), bounds=BOUNDS | {"mem_bytes": 150 << 20})
    await_that(lambda: bool(output(rig, "job-large")))
    unlimited = BOUNDS | {"mem_bytes": None}
    rig.start("job-small", f"{HOG}; sleep 600", bounds=unlimited, oom_score_adj=1000)
    assert report(rig, "job-small")["memory"][0] is None
    (rig.boxes / "go").touch()
    large = report(rig, "job-large")
    assert (large["exit_code"], large["memory"]) == (0, [])


def test_only_the_task_has_its_rss_limit_and_oom_score(rig: Rig) -> None:
    show = f"{UNTIL_GO}; echo $(ulimit -Hm) $(cat /proc/self/oom_score_adj)"
    rig.start("job", show, rss_bytes=64 << 20, oom_score_adj=1000)
    report(rig, "job", "running")
    (rig.boxes / "go").touch()
    report(rig, "job")
    rig.start("other", show)
    report(rig, "other")
    own_score = max(0, int(Path("/proc/self/oom_score_adj").read_text(encoding="ascii")))
    assert (output(rig, "job"), output(rig, "other")) == ("65536 1000", f"unlimited {own_score}")


def test_a_child_has_the_grace_period_although_its_shell_has_died(kept: Rig) -> None:
    child = f"trap '{UNTIL_GO}; echo saved; exit' USR2; echo up; while :; do sleep 0.01; done"
    kept.start("job", f"sh -c {shlex.quote(child)}; true")
    await_that(lambda: output(kept, "job") == "up")
    kept.say(type="SignalTask", launch="job", number=signal.SIGUSR2, mark="by_order")
    kept.start("other", "true")
    report(kept, "other")
    (kept.boxes / "go").touch()
    assert report(kept, "job")["signal"] == signal.SIGUSR2
    assert output(kept, "job") == "up\nsaved"


def test_sigkill_ends_the_grace_period_of_a_child(kept: Rig) -> None:
    kept.start("job", "sh -c \"trap '' TERM; echo up; sleep 600\"; true")
    shell_pid = report(kept, "job", "running")["pid"]
    await_that(lambda: output(kept, "job") == "up")
    kept.say(type="SignalTask", launch="job", number=signal.SIGTERM, mark="by_order")
    # A shell blocks signals while it starts a child, so SIGKILL could overtake SIGTERM.
    await_that(lambda: not is_alive(shell_pid))
    kept.start("other", "true")
    report(kept, "other")
    kept.say(type="SignalTask", launch="job", number=signal.SIGKILL, mark="")
    assert report(kept, "job")["signal"] == signal.SIGTERM


def test_an_exit_with_0_during_a_shutdown_is_no_success(kept: Rig) -> None:
    kept.start("job", "trap 'exit 0' TERM; echo up; while :; do sleep 0.01; done")
    pid = report(kept, "job", "running")["pid"]
    await_that(lambda: output(kept, "job") == "up")
    for each in (kept.process.pid, kept.launcher, pid):
        os.kill(each, signal.SIGTERM)
    kept.process.wait(20)
    kept.begin()
    found = kept.watch("job")
    assert (found["phase"], found["reason"]) == ("vanished", "machine_restarted")
    assert found["signal"] == signal.SIGTERM
