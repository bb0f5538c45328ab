"""Launches that start in the place of others."""

from itertools import islice

import pytest

from tests.harness.launcher.rig import Rig, launch_id
from trimast.agent.launcher.journal import LaunchEnded, LaunchStarted
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.messages import LaunchPhase, StartTask
from trimast.agent.launcher.prefetch import PrefetchQueues, has_succeeded
from trimast.agent.launcher.server import DELAY_S

A, B, C, D, X = map(launch_id, "abcdx")


def an_order(launch: str, predecessor: str) -> StartTask:
    return StartTask(
        launch_id(launch),
        "/bin/true",
        (),
        {},
        "/box",
        "out",
        "err",
        None,
        predecessor=launch_id(predecessor),
    )


def exited(name: str, exit_code: int = 0) -> Launch:
    return Launch(launch_id(name), LaunchPhase.ENDED, exit_code=exit_code)


def a_line() -> PrefetchQueues:
    lines = PrefetchQueues()
    for launch, predecessor in (("b", "a"), ("c", "b"), ("d", "c")):
        lines.add(an_order(launch, predecessor))
    return lines


def test_each_success_starts_the_next_launch() -> None:
    lines = a_line()
    due, revoked = lines.take_next([exited("a")])
    assert ([order.launch for order in due], revoked) == ([B], [])
    assert lines.take_next([exited("a")]) == ([], [])
    due, _ = lines.take_next([exited("b")])
    assert [order.launch for order in due] == [C]


def test_a_failure_returns_all_that_wait_behind_it() -> None:
    lines = a_line()
    assert lines.take_next([exited("a", exit_code=1)]) == ([], [B, C, D])
    assert B not in lines


def test_a_cancelled_launch_returns_with_those_behind_it() -> None:
    lines = a_line()
    assert lines.cancel(C) == [C, D]
    assert lines.cancel(C) == []
    assert lines.take_next([exited("a")])[0] == [an_order("b", "a")]


def test_a_repeated_order_changes_nothing_and_a_new_one_is_appended() -> None:
    lines = a_line()
    lines.add(an_order("b", "a"))
    lines.add(an_order("x", "a"))
    assert lines.cancel(B) == [B, C, D, X]


@pytest.mark.parametrize(
    ("launch", "expected"),
    [
        (exited("a"), True),
        (exited("a", exit_code=1), False),
        (Launch(launch_id("a"), LaunchPhase.ENDED, exit_code=0, mark="by_order"), False),
        (Launch(launch_id("a"), LaunchPhase.ENDED, exit_code=0, memory=(1, 1, 1)), False),
        (Launch(launch_id("a"), LaunchPhase.VANISHED), False),
    ],
)
def test_a_task_that_was_asked_to_stop_has_not_succeeded(launch: Launch, expected: bool) -> None:
    assert has_succeeded(launch) is expected


def test_a_launcher_starts_each_task_after_the_success_of_the_one_before(rig: Rig) -> None:
    rig.connect()
    rig.start("a", "until test -e $BOX/go; do sleep 0.01; done")
    assert rig.next()["launch"] == "a"
    rig.start("b", "exit 0", predecessor="a")
    rig.start("c", "exit 3", predecessor="b")
    rig.start("d", "exit 0", predecessor="c")
    (rig.boxes / "go").touch()
    news = list(islice((each for each in iter(rig.next, None) if each["phase"] != "running"), 4))
    journal = [(type(record), record.launch) for record in rig.records()]
    assert journal.index((LaunchEnded, A)) < journal.index((LaunchStarted, B))
    assert sorted((each["launch"], each["phase"]) for each in news) == [
        ("a", "ended"),
        ("b", "ended"),
        ("c", "ended"),
        ("d", "revoked"),
    ]


def test_a_launcher_returns_a_cancelled_task_only_if_it_has_not_started(rig: Rig) -> None:
    rig.connect()
    rig.start("a", "sleep 60")
    assert rig.next()["phase"] == "running"
    rig.start("b", "exit 0", predecessor="a")
    rig.say(type="CancelStart", launch="a")
    rig.say(type="CancelStart", launch="b")
    assert rig.next()["phase"] == "revoked"
    rig.start("c", "exit 0", predecessor="gone")
    assert (rig.next()["phase"], rig.next()["phase"]) == ("running", "ended")


def test_a_late_order_behind_a_revoked_launch_does_not_start_beside_the_running_one(
    rig: Rig,
) -> None:
    rig.connect()
    rig.start("a", "sleep 60")
    assert rig.next()["phase"] == "running"
    rig.start("b", "exit 0", predecessor="a")
    rig.say(type="CancelStart", launch="b")
    assert rig.next()["phase"] == "revoked"
    for launch, predecessor in ("cb", "dc"):
        rig.start(launch, "exit 0", predecessor=predecessor)
        assert rig.next()["phase"] == "revoked"


def test_an_order_behind_a_launch_that_a_restarted_agent_misses_is_revoked(rig: Rig) -> None:
    rig.connect()
    rig.say(type="WatchTask", launch="b", pid=0, start_ticks=0, boot_id="", directory="")
    assert rig.next()["phase"] == "unknown"
    rig.start("c", "exit 0", predecessor="b")
    assert rig.next()["phase"] == "revoked"


def test_a_launcher_that_hung_starts_no_task_that_was_cancelled_meanwhile(rig: Rig) -> None:
    rig.connect()
    starts = [rig.order("a", "exit 0"), rig.order("b", "exit 0", predecessor="a")]
    rig.say_all([*starts, {"type": "CancelStart", "launch": "a"}])
    assert (rig.next()["phase"], rig.next()["phase"]) == ("revoked", "revoked")


def test_a_task_of_a_line_that_keeps_running_is_reported_without_another_event(rig: Rig) -> None:
    rig.start("a", "until test -e $BOX/go; do sleep 0.01; done")
    rig.start("b", "sleep 60", predecessor="a")
    rig.say(type="ListTasks")
    assert {rig.next()["type"], rig.next()["type"]} == {"TaskReport", "TaskList"}
    (rig.boxes / "go").touch()
    news = {(each["launch"], each["phase"]) for each in (rig.next(), rig.next())}
    assert news == {("a", "ended"), ("b", "running")}


def test_a_task_of_a_line_that_cannot_start_is_reported_without_another_event(rig: Rig) -> None:
    """The first task runs so long that no delayed report wakes the launcher afterwards."""
    rig.start("a", f"until test -e $BOX/go; do sleep 0.01; done; sleep {2 * DELAY_S}")
    rig.start("b", "true", predecessor="a", cgroup="cannot/be/created")
    rig.start("c", "true", predecessor="b")
    rig.say(type="ListTasks")
    assert {rig.next()["type"], rig.next()["type"]} == {"TaskReport", "TaskList"}
    (rig.boxes / "go").touch()
    news = {(each["launch"], each["phase"]) for each in islice(iter(rig.next, None), 3)}
    assert news == {("a", "ended"), ("b", "failed"), ("c", "revoked")}
