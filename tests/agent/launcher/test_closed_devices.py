"""A real launcher keeps tasks from devices, with /dev/zero and /dev/full in the place of GPUs."""

import os
from pathlib import Path

import pytest

from tests.agent.launcher.rig import BOUNDS, Plain, Rig
from tests.agent.launcher.test_exec import output, start

ZERO, FULL = [1, 5], [1, 7]
OPEN_ONES = "for name in zero full; do (: < /dev/$name) 2> /dev/null && echo $name; done; true"
DEVICES = Path("/sys/fs/cgroup/devices")


@pytest.fixture
def closing(held: Rig) -> Rig:
    can_close = held.connect()["can_close_devices"]
    if not held.has_cgroups or os.geteuid() != 0:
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


def test_each_task_of_a_batch_opens_only_its_own(closing: Rig) -> None:
    wanted = {"a": without(ZERO), "b": {}, "c": without(FULL), "d": without(ZERO, FULL), "e": {}}
    closing.say_all([closing.order(name, OPEN_ONES, **wanted[name]) for name in wanted])
    assert seen_by(closing, *wanted) == ["full", "zero full", "zero", "", "zero full"]


@pytest.mark.skipif(not os.access(DEVICES, os.W_OK), reason="needs root and cgroups v1")
@pytest.mark.parametrize("is_list", [False, True], ids=["one denied", "some allowed"])
def test_tasks_keep_the_rules_for_devices_under_which_the_agent_was_started(
    closing: Rig, is_list: bool
) -> None:
    unit = DEVICES / f"unit-{os.getpid()}"
    unit.mkdir()
    try:
        (unit / "devices.deny").write_text("a" if is_list else "c 1:7 rwm")
        for minor in (3, 5, 9) if is_list else ():
            (unit / "devices.allow").write_text(f"c 1:{minor} rwm")
        closing.kill()
        closing.through = ["sh", "-c", f'echo $$ > {unit}/cgroup.procs; exec "$@"', "sh"]
        closing.run()
        assert (closing.connect()["can_close_devices"]) is not is_list
        closing.start("a", OPEN_ONES)
        assert seen_by(closing, "a") == ["zero"]
    finally:
        closing.say(type="Shutdown")
        closing.process.wait(10)
        unit.rmdir()


def test_a_task_takes_no_slot_in_which_other_devices_are_closed(closing: Rig) -> None:
    closing.say_all(
        [
            closing.order("a", "true"),
            closing.order("b", OPEN_ONES, predecessor="a", **without(ZERO)),
            closing.order("c", OPEN_ONES, predecessor="b", **without(ZERO)),
            closing.order("d", OPEN_ONES, predecessor="c", **without(FULL)),
        ]
    )
    assert seen_by(closing, "b", "c", "d") == ["full", "full", "zero"]


def test_they_stay_closed_also_to_commands_from_the_next_launcher(closing: Rig) -> None:
    start(closing, **without(ZERO))
    assert output(closing, OPEN_ONES) == "full\n"
    closing.kill()
    closing.run()
    closing.connect()
    assert output(closing, OPEN_ONES) == "full\n"
