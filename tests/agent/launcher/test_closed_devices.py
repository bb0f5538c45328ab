"""A real launcher keeps tasks from devices, with /dev/zero and /dev/full in the place of GPUs."""

import os
from pathlib import Path

import pytest

from tests.harness.launcher.exec_commands import output, start
from tests.harness.launcher.rig import BOUNDS, Plain, Rig

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root and cgroups")

ZERO, FULL = [1, 5], [1, 7]
OPEN_ONES = "for name in zero full; do (: < /dev/$name) 2> /dev/null && echo $name; done; true"
DEVICES = Path("/sys/fs/cgroup/devices")


@pytest.fixture
def device_rig(held: Rig) -> Rig:
    can_close = held.connect()["can_close_devices"]
    if not held.has_cgroups:
        pytest.skip("needs root and cgroups")
    assert can_close, (held.directory.parent / "log").read_text()
    return held


def without(*devices: list[int]) -> Plain:
    return {"bounds": {**BOUNDS, "closed_devices": devices}}


def seen_by(rig: Rig, *names: str) -> list[str]:
    ended: set[str] = set()
    while not ended >= set(names):
        if (news := rig.next())["phase"] != "running":
            assert news["phase"] == "ended", news
            ended.add(news["launch"])
    return [" ".join((rig.boxes / f"{name}.stdout").read_text().split()) for name in names]


def test_each_task_of_a_batch_opens_only_its_own(device_rig: Rig) -> None:
    wanted = {"a": without(ZERO), "b": {}, "c": without(FULL), "d": without(ZERO, FULL), "e": {}}
    device_rig.say_all([device_rig.order(name, OPEN_ONES, **wanted[name]) for name in wanted])
    assert seen_by(device_rig, *wanted) == ["full", "zero full", "zero", "", "zero full"]


@pytest.mark.cgroups_v1
@pytest.mark.skipif(not os.access(DEVICES, os.W_OK), reason="needs root and cgroups v1")
@pytest.mark.parametrize("is_list", [False, True], ids=["one denied", "some allowed"])
def test_tasks_keep_the_rules_for_devices_under_which_the_agent_was_started(
    device_rig: Rig, is_list: bool
) -> None:
    unit = DEVICES / f"unit-{os.getpid()}"
    unit.mkdir()
    try:
        (unit / "devices.deny").write_text("a" if is_list else "c 1:7 rwm")
        for minor in (3, 5, 9) if is_list else ():
            (unit / "devices.allow").write_text(f"c 1:{minor} rwm")
        device_rig.kill()
        device_rig.through = ["sh", "-c", f'echo $$ > {unit}/cgroup.procs; exec "$@"', "sh"]
        device_rig.run()
        assert (device_rig.connect()["can_close_devices"]) is not is_list
        device_rig.start("a", OPEN_ONES)
        assert seen_by(device_rig, "a") == ["zero"]
    finally:
        device_rig.say(type="Shutdown")
        device_rig.process.wait(10)
        unit.rmdir()


def test_they_stay_closed_also_to_commands_from_the_next_launcher(device_rig: Rig) -> None:
    start(device_rig, **without(ZERO))
    assert output(device_rig, OPEN_ONES) == "full\n"
    device_rig.kill()
    device_rig.run()
    device_rig.connect()
    assert output(device_rig, OPEN_ONES) == "full\n"
