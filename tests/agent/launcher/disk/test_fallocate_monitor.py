"""A launcher in a container warns about every burst, and the preallocations of tasks still work."""

import shutil
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from tests.harness.faults.loop_disk import loop_disk, needs_file_system
from tests.harness.host_features import AS_IN_A_CONTAINER
from tests.harness.launcher.rig import Rig, await_that
from trimast.agent.launcher.disk import shortage_file
from trimast.agent.launcher.disk.fallocate_monitor import PREALLOCATION_TICKS, RecentRequests
from trimast.agent.launcher.disk.shortage_file import ShortageFile
from trimast.agent.launcher.proc_stat import read_clock_ticks
from trimast.agent.launcher.wire import IGNORE_DISK
from trimast.model.units import MIB

PREALLOCATE_UNTIL_STOPPED = """
import os
file = os.open("data", os.O_WRONLY | os.O_CREAT)
while not os.path.exists("stop"):
    os.posix_fallocate(file, 0, 1)
os.posix_fallocate(file, 0, 2)
"""


@pytest.fixture
def rig(tmp_path: Path) -> Iterator[Rig]:
    module = "trimast.agent.launcher.keeper"
    with (
        loop_disk(tmp_path / "disk", 16_384) as disk,
        closing(Rig(disk.path, idle_s=1, module=module, through=AS_IN_A_CONTAINER)) as running,
    ):
        running.connect(free_bytes_min=MIB)
        yield running


def is_marked(rig: Rig, name: str, script: str) -> bool:
    rig.start(name, script)
    return name in rig.list_marked(until=name)


def wait_until_forgotten() -> None:
    forgotten_ticks = read_clock_ticks() + 2 * PREALLOCATION_TICKS
    await_that(lambda: read_clock_ticks() > forgotten_ticks)


@needs_file_system("ext4")
def test_no_generated_burst_goes_unnoticed(rig: Rig) -> None:
    random = Random(0)
    for number, count in enumerate([1, 3, 20]):
        # Less than a piece stays free, which is too much for any reading to find the disk full.
        piece_bytes = int(shutil.disk_usage(rig.boxes).free / (count + random.uniform(0.3, 0.8)))
        mode = random.choice(["", "--keep-size", "--zero-range", "--posix"])
        preallocate = f"touch part$n; fallocate {mode} -l {piece_bytes} part$n"
        script = f"for n in $(seq {count}); do {preallocate}; done; rm part*"
        assert is_marked(rig, f"job-{number}", script)
        wait_until_forgotten()
        assert not is_marked(rig, f"job-after-{number}", "true")


@pytest.mark.parametrize(
    ("thread_id", "free_bytes", "delay_ticks", "is_risky"),
    [
        pytest.param(2, 100, PREALLOCATION_TICKS, True, id="concurrent"),
        pytest.param(1, 70, PREALLOCATION_TICKS, True, id="in-pieces"),
        pytest.param(1, 100, 0, False, id="same-blocks"),
        pytest.param(2, 70, 2 * PREALLOCATION_TICKS, False, id="gradual"),
    ],
)
def test_two_requests_add_up_only_if_both_can_be_unnoticed(
    thread_id: int, free_bytes: int, delay_ticks: int, is_risky: bool
) -> None:
    for start_ticks in range(PREALLOCATION_TICKS):
        requests = RecentRequests()
        assert not requests.add(1, 30, 100, start_ticks)
        assert requests.add(thread_id, 30, free_bytes, start_ticks + delay_ticks) == is_risky


@needs_file_system("ext4")
def test_small_preallocations_and_holes_give_no_warning(rig: Rig) -> None:
    assert not is_marked(rig, "job", "fallocate -l 100M data && fallocate --punch-hole -l 1T data")
    assert (rig.boxes / "data").stat().st_size == 100 * MIB


@pytest.mark.parametrize("victim", ["keeper", "launcher"])
@needs_file_system("ext4")
def test_preallocations_continue_after_a_crash(rig: Rig, victim: str) -> None:
    data = rig.boxes / "data"
    rig.start("job", f"exec {sys.executable} -c '{PREALLOCATE_UNTIL_STOPPED}'")
    await_that(lambda: data.exists() and data.stat().st_size == 1)
    if victim == "keeper":
        rig.kill()
    else:
        rig.kill_launcher()
        rig.run()
        rig.connect(free_bytes_min=MIB)
    (rig.boxes / "stop").touch()
    await_that(lambda: data.stat().st_size == 2)
    assert is_marked(rig, "job-later", "fallocate -l 10G large")


@needs_file_system("ext4")
def test_the_log_names_the_source_of_a_warning(rig: Rig) -> None:
    assert is_marked(rig, "job", "echo $$ > pid; exec fallocate -l 10G data")
    lines = (rig.directory.parent / "log").read_text().splitlines()
    [line] = [line for line in lines if "large_preallocation" in line]
    assert (rig.boxes / "pid").read_text().strip() in line


@needs_file_system("ext4")
def test_no_call_is_observed_if_the_agent_ignores_its_disk(rig: Rig) -> None:
    rig.kill_launcher()
    rig.run(IGNORE_DISK)
    rig.connect()
    assert not is_marked(rig, "job", "fallocate -l 10G data")
    assert "large_preallocation" not in (rig.directory.parent / "log").read_text()


def test_a_risk_ends_with_a_reboot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with closing(ShortageFile(str(tmp_path))) as file:
        file.write_risk(7)
        assert file.read_observations().risk_until_ticks == 7
    monkeypatch.setattr(shortage_file, "boot_id", lambda: "another")
    with closing(ShortageFile(str(tmp_path))) as file:
        assert file.read_observations().risk_until_ticks == 0
