"""The stop signal of a batch job reaches its program once, and the workers only afterwards."""

import shlex
import signal
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.harness.clients.submission import prepare_submission
from tests.harness.launcher.reports import output, report
from tests.harness.launcher.rig import BOUNDS, Rig, await_that, is_alive

PROGRAM = """
import os, signal, time

signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
parent = os.getpid()
worker = os.fork()
if not worker:
    os.setsid()
    os.symlink(str(os.getpid()), "worker")
    signal.sigwait([signal.SIGTERM])
    os.mkdir("worker-late" if os.getppid() != parent else "worker-early")
    os._exit(0)
signal.sigwait([signal.SIGTERM])
os.mkdir("saving")
while not os.path.exists("go"):
    time.sleep(0.01)
time.sleep(0.3)  # A wrapper has time for a second signal.
print("saved", *signal.sigpending(), flush=True)
"""
TRAIN = f"{sys.executable} -S train.py"
FORK = 'import os; os.wait() if os.fork() else exec(open("train.py").read())'
UV_RUN = f"{Path(sys.executable).with_name('uv')} run --no-project --no-cache -p {sys.executable}"


@pytest.fixture(params=["shared_rig", "shared_held"], ids=["without_cgroups", "with_cgroups"])
def launcher(request: pytest.FixtureRequest, tmp_path: Path) -> Rig:
    (tmp_path / "train.py").write_text(PROGRAM)
    rig: Rig = request.getfixturevalue(request.param)
    return rig


def start(rig: Rig, line: str, name: str = "job", **more: Any) -> None:
    if rig.has_cgroups:
        more["bounds"] = BOUNDS | {"mem_bytes": 256 << 20}
    rig.start(name, line, **more)
    await_that((rig.boxes / "worker").is_symlink)


def stop(rig: Rig, name: str = "job", *, spares_workers: bool = True) -> None:
    order = {"launch": name, "number": signal.SIGTERM, "mark": "by_order"}
    rig.say(type="SignalTask", **order, spares_workers=spares_workers)
    await_that((rig.boxes / "saving").exists)


def assert_saves_before_its_worker_stops(rig: Rig) -> None:
    stop(rig)
    (rig.boxes / "go").touch()
    report(rig, "job")
    assert output(rig, "job") == "saved"
    assert (rig.boxes / "worker-late").exists()


@pytest.mark.parametrize(
    "line",
    [
        f"exec {TRAIN}",
        f"bash -c '{TRAIN}; echo next'; echo next",
        f"({TRAIN} &); sleep 600",
        f"echo | xargs {TRAIN}",
        f"{UV_RUN} {TRAIN}",
        f"{TRAIN} 2>&1 | tee log",
        f"{sys.executable} -Sc '{FORK}'",
    ],
    ids=["alone", "shells", "orphan", "wrapper_that_dies", "uv_run", "tee", "forked"],
)
def test_the_program_saves_before_its_worker_stops(launcher: Rig, line: str) -> None:
    start(launcher, line)
    assert_saves_before_its_worker_stops(launcher)


def test_a_relay_copies_the_output_of_a_program_whose_shell_has_died(launcher: Rig) -> None:
    start(launcher, f"{TRAIN}; echo next", streams={"output": "copy"})
    assert_saves_before_its_worker_stops(launcher)


@pytest.mark.parametrize("srun", ["srun", "timeout --foreground 600 srun"])
def test_a_task_of_srun_saves_before_its_worker_stops(
    launcher: Rig, monkeypatch: pytest.MonkeyPatch, srun: str
) -> None:
    monkeypatch.chdir(launcher.boxes)
    Path("job.slurm").write_text(f"#!/bin/bash\n{srun} {TRAIN}\necho next\n")
    fields = prepare_submission("-o", "/dev/stdout", "job.slurm").job.to_fields()
    variables = {"MESOS_SANDBOX": str(launcher.boxes), "TRIMAST_TASK_NUMBER": "0"}
    start(launcher, f"exec {shlex.join(fields['command'])}", environment=fields["env"] | variables)
    assert_saves_before_its_worker_stops(launcher)


def test_a_repeated_order_sends_no_second_signal(launcher: Rig) -> None:
    start(launcher, TRAIN)
    stop(launcher)
    assert_saves_before_its_worker_stops(launcher)


def test_a_paused_program_saves(launcher: Rig) -> None:
    start(launcher, TRAIN)
    launcher.say(type="PauseTask", launch="job", paused=True)
    assert_saves_before_its_worker_stops(launcher)


def test_the_deadline_kills_a_worker_in_another_session(launcher: Rig) -> None:
    start(launcher, f"{TRAIN}; true")
    stop(launcher)
    launcher.say(type="SignalTask", launch="job", number=signal.SIGKILL, mark="")
    report(launcher, "job")
    worker = int((launcher.boxes / "worker").readlink().name)
    await_that(lambda: not is_alive(worker))


def test_all_processes_of_a_service_get_the_signal_at_once(launcher: Rig) -> None:
    start(launcher, TRAIN)
    stop(launcher, spares_workers=False)
    await_that((launcher.boxes / "worker-early").exists)
