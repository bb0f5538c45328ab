"""Only reports that no core waits for are delayed."""

from agent.launcher.launch import Launch, report_of
from agent.launcher.messages import LaunchPhase, TaskList, TaskReport
from agent.launcher.outbox import DELAY_S, Outbox
from tests.agent.launcher.rig import launch_id

SOON_S = DELAY_S / 2


def running(name: str) -> TaskReport:
    return report_of(Launch(launch_id(name), LaunchPhase.RUNNING))


def ended(name: str) -> TaskReport:
    return report_of(Launch(launch_id(name), LaunchPhase.ENDED))


def follow(outbox: Outbox, first: str, second: str, now_s: float) -> None:
    outbox.note_successor(launch_id(first), launch_id(second))
    outbox.add(running(second), now_s)
    outbox.add(ended(first), now_s)


def after_the_first_of_a_line() -> Outbox:
    outbox = Outbox()
    follow(outbox, "a", "b", 0)
    assert outbox.take(0) == [ended("a")]
    return outbox


def test_tasks_outside_of_lines_are_reported_at_once() -> None:
    outbox = Outbox()
    for report in (running("a"), ended("a")):
        outbox.add(report, 0)
        assert outbox.take(0) == [report]
    assert outbox.next_s() is None


def test_short_tasks_of_a_line_are_reported_together_and_only_by_their_ends() -> None:
    outbox = after_the_first_of_a_line()
    follow(outbox, "b", "c", SOON_S)
    follow(outbox, "c", "d", SOON_S)
    assert (outbox.take(SOON_S), outbox.next_s()) == ([], DELAY_S)
    assert outbox.take(DELAY_S) == [ended("b"), ended("c")]


def test_the_start_of_a_longer_task_is_reported_after_the_delay() -> None:
    outbox = after_the_first_of_a_line()
    assert outbox.next_s() == DELAY_S
    assert (outbox.take(DELAY_S), outbox.next_s()) == ([running("b")], None)


def test_the_last_of_a_line_does_not_wait() -> None:
    outbox = after_the_first_of_a_line()
    outbox.add(ended("b"), SOON_S)
    assert (outbox.take(SOON_S), outbox.next_s()) == ([ended("b")], None)


def test_an_answer_does_not_overtake_earlier_ends() -> None:
    outbox = after_the_first_of_a_line()
    follow(outbox, "b", "c", SOON_S)
    outbox.add(TaskList((launch_id("c"),), (launch_id("b"),)), SOON_S)
    assert outbox.take(SOON_S) == [ended("b"), TaskList((launch_id("c"),), (launch_id("b"),))]
