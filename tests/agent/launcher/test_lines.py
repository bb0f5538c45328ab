"""Launches that start in the place of others."""

from itertools import islice

import pytest

from agent.launcher.launch import Launch
from agent.launcher.lines import Lines, has_succeeded
from agent.launcher.messages import LaunchPhase, StartTask
from agent.launcher.outbox import DELAY_S
from tests.agent.launcher.rig import Rig


def an_order(launch: str, behind: str) -> StartTask:
    return StartTask(launch, "/bin/true", (), {}, "/box", "out", "err", None, behind=behind)


def ended(name: str, exit_code: int = 0) -> Launch:
    return Launch(name, LaunchPhase.ENDED, exit_code=exit_code)


def a_line() -> Lines:
    lines = Lines()
    for launch, behind in (("b", "a"), ("c", "b"), ("d", "c")):
        lines.add(an_order(launch, behind))
    return lines


def test_each_success_starts_the_next_launch() -> None:
    lines = a_line()
    due, returned = lines.take_next([ended("a")])
    assert ([order.launch for order in due], returned) == (["b"], [])
    assert lines.take_next([ended("a")]) == ([], [])
    due, _ = lines.take_next([ended("b")])
    assert [order.launch for order in due] == ["c"]


def test_a_failure_returns_all_that_wait_behind_it() -> None:
    lines = a_line()
    assert lines.take_next([ended("a", exit_code=1)]) == ([], ["b", "c", "d"])
    assert "b" not in lines


def test_a_cancelled_launch_returns_with_those_behind_it() -> None:
    lines = a_line()
    assert lines.cancel("c") == ["c", "d"]
    assert lines.cancel("c") == []
    assert lines.take_next([ended("a")])[0] == [an_order("b", "a")]


def test_a_repeated_order_changes_nothing_and_another_one_goes_to_the_end() -> None:
    lines = a_line()
    lines.add(an_order("b", "a"))
    lines.add(an_order("x", "a"))
    assert lines.cancel("b") == ["b", "c", "d", "x"]


@pytest.mark.parametrize(
    ("launch", "expected"),
    [
        (ended("a"), True),
        (ended("a", exit_code=1), False),
        (Launch("a", LaunchPhase.ENDED, exit_code=0, mark="by_order"), False),
        (Launch("a", LaunchPhase.ENDED, exit_code=0, memory=(1, 1, 1)), False),
        (Launch("a", LaunchPhase.VANISHED), False),
    ],
)
def test_a_task_that_was_asked_to_end_has_not_succeeded(launch: Launch, expected: bool) -> None:
    assert has_succeeded(launch) is expected


def test_a_launcher_starts_each_task_after_the_success_of_the_one_before(rig: Rig) -> None:
    rig.connect()
    rig.start("a", "until test -e $BOX/go; do sleep 0.01; done")
    assert rig.next()["launch"] == "a"
    rig.start("b", "exit 0", behind="a")
    rig.start("c", "exit 3", behind="b")
    rig.start("d", "exit 0", behind="c")
    (rig.boxes / "go").touch()
    news = list(islice((each for each in iter(rig.next, None) if each["phase"] != "running"), 4))
    journal = (rig.folder / "journal").read_text()
    assert journal.index('"over","a"') < journal.index('"began","b"')
    assert sorted((each["launch"], each["phase"]) for each in news) == [
        ("a", "ended"),
        ("b", "ended"),
        ("c", "ended"),
        ("d", "returned"),
    ]


def test_a_launcher_returns_a_cancelled_task_only_if_it_has_not_started(rig: Rig) -> None:
    rig.connect()
    rig.start("a", "sleep 60")
    assert rig.next()["phase"] == "running"
    rig.start("b", "exit 0", behind="a")
    rig.say(do="cancel", launch="a")
    rig.say(do="cancel", launch="b")
    assert rig.next()["phase"] == "returned"
    rig.start("c", "exit 0", behind="gone")
    assert (rig.next()["phase"], rig.next()["phase"]) == ("running", "ended")


def test_a_task_of_a_line_that_keeps_running_is_reported_without_another_event(rig: Rig) -> None:
    rig.start("a", "until test -e $BOX/go; do sleep 0.01; done")
    rig.start("b", "sleep 60", behind="a")
    rig.say(do="list")
    assert {rig.next()["say"], rig.next()["say"]} == {"launch", "list"}
    (rig.boxes / "go").touch()
    news = {(each["launch"], each["phase"]) for each in (rig.next(), rig.next())}
    assert news == {("a", "ended"), ("b", "running")}


def test_a_task_of_a_line_that_cannot_start_is_reported_without_another_event(rig: Rig) -> None:
    """The first task runs so long that no delayed report wakes the launcher afterwards."""
    rig.start("a", f"until test -e $BOX/go; do sleep 0.01; done; sleep {2 * DELAY_S}")
    rig.start("b", "true", behind="a", cgroup="cannot/be/created")
    rig.start("c", "true", behind="b")
    rig.say(do="list")
    assert {rig.next()["say"], rig.next()["say"]} == {"launch", "list"}
    (rig.boxes / "go").touch()
    news = {(each["launch"], each["phase"]) for each in islice(iter(rig.next, None), 3)}
    assert news == {("a", "ended"), ("b", "failed"), ("c", "returned")}
