"""The wire format of the launcher: what today's and earlier versions send is understood."""

from typing import Any

import pytest

from agent.launcher import messages as msg
from agent.launcher.cgroups.contract import Bounds, Usage
from agent.launcher.message_codec import order_from_wire, report_from_wire
from agent.launcher.wire import FrameReader, to_frame

START: msg.Plain = {
    "do": "start",
    "launch": "t",
    "program": "/bin/sh",
    "arguments": ["sh", "-c", "true"],
    "environment": {"A": "1"},
    "folder": "/box",
    "stdout": "/box/stdout",
    "stderr": "/box/stderr",
    "user": [1, 2, [3]],
}
STARTED = msg.StartTask(
    "t",
    "/bin/sh",
    ("sh", "-c", "true"),
    {"A": "1"},
    "/box",
    "/box/stdout",
    "/box/stderr",
    (1, 2, (3,)),
)
LAUNCH: msg.Plain = {
    "say": "launch",
    "launch": "t",
    "phase": "ended",
    "pid": 7,
    "start_ticks": 8,
    "boot_id": "b",
    "exit_code": None,
    "signal": 9,
    "why": "",
    "mark": "by_order",
}


def on_the_wire(message: msg.Order | msg.Report) -> Any:
    [plain] = FrameReader().feed(to_frame(message))
    return plain


def test_an_order_of_the_first_version_has_no_cgroup_and_no_restrictions() -> None:
    assert order_from_wire(START) == STARTED


def test_all_parts_of_a_start_order_have_their_names_on_the_wire() -> None:
    limits = {"cpu_shares": 102, "pids_max": 100}
    box = {"rlimits": [[7, 100, None]], "capabilities": [0], "no_new_privs": True}
    own = {"own_shm": True, "own_tmp": "/box/.tmp", "behind": "t0"}
    plain = {**START, "restrictions": box, "cgroup": "g", "bounds": limits, **own}
    order = order_from_wire(plain)
    assert isinstance(order, msg.StartTask)
    assert order.restrictions == msg.Restrictions(((7, 100, None),), (0,), (), True)
    assert (order.cgroup, order.bounds) == ("g", Bounds(102, pids_max=100))
    assert on_the_wire(order) == plain


def test_an_order_without_a_cgroup_is_readable_for_earlier_launchers() -> None:
    assert "bounds" not in on_the_wire(STARTED), "they take None for an object"
    assert on_the_wire(STARTED)["cgroup"] == ""


@pytest.mark.parametrize(
    ("plain", "order"),
    [
        ({"do": "signal_exec", "number": 3}, msg.SignalExec(3, 9)),
        ({"do": "signal_exec", "number": 3, "signal": 15}, msg.SignalExec(3, 15)),
        ({"do": "forget", "launches": ["a", "b"]}, msg.ForgetTasks(("a", "b"))),
    ],
)
def test_orders_are_read(plain: msg.Plain, order: msg.Order) -> None:
    assert order_from_wire(plain) == order


def test_the_files_of_an_exec_order_may_be_missing() -> None:
    order = msg.StartExec(1, "t", "sh", ("sh",), None, "/box", None, (None, None, None))
    assert order_from_wire(on_the_wire(order)) == order


@pytest.mark.parametrize(
    "plain",
    [
        {"do": "dance"},
        {"do": ["hello"]},
        {},
        {"do": "start", "launch": "t"},
        {**START, "environment": {"A": 1}},
        {**START, "arguments": 5},
        {"do": "signal", "launch": "t", "number": "9", "mark": ""},
    ],
)
def test_an_invalid_order_is_refused(plain: msg.Plain) -> None:
    with pytest.raises(msg.BadMessage):
        order_from_wire(plain)


def test_a_report_without_memory_and_pause_is_read() -> None:
    report = msg.TaskReport("t", msg.LaunchPhase.ENDED, 7, 8, "b", None, 9, "", "by_order")
    assert report_from_wire(LAUNCH) == report
    assert on_the_wire(report) == {**LAUNCH, "memory": [], "paused": False}


def test_unknown_fields_and_unknown_reports_of_a_newer_launcher_are_ignored() -> None:
    assert report_from_wire({**LAUNCH, "colour": "red"}) == report_from_wire(LAUNCH)
    assert report_from_wire({"say": "weather"}) is None


def test_the_greeting_of_the_first_version_promises_nothing() -> None:
    greeting = report_from_wire({"say": "hello", "version": 1, "pid": 5, "damage": []})
    assert isinstance(greeting, msg.Greeting)
    assert (greeting.can, greeting.isolation) == ((), "process")


def test_usage_and_exec_reports_are_read_as_they_are_written() -> None:
    usage = Usage(1.5, 0.5, 0.25, 100, None, 200, 300, 3)
    for report in (
        msg.UsageReport(5.0, {"t": usage}),
        msg.ExecReport(1, msg.LaunchPhase.FAILED, why="no", errno=2, at="program"),
    ):
        assert report_from_wire(on_the_wire(report)) == report
