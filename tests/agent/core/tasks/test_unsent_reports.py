"""The reports about one task stay in order and leave in one message."""

from tests.harness.agent.one_agent import FINISHED, OTHER, RUNNING, STARTING, report
from trimast.agent.core.tasks.unsent_reports import UnsentReports
from trimast.model.task_lifecycle import TaskState

OTHERS = report(4, TaskState.STARTING, key=OTHER, sequence=1)


def test_reports_about_one_task_are_sent_together() -> None:
    unsent = UnsentReports()
    unsent.put([STARTING, OTHERS])
    unsent.put([RUNNING, FINISHED])
    assert len(unsent) == 4
    assert unsent.take(500) == [STARTING, RUNNING, FINISHED, OTHERS]
    assert (len(unsent), unsent.take(500)) == (0, [])


def test_a_task_whose_reports_do_not_fit_waits_for_the_next_message() -> None:
    unsent = UnsentReports()
    unsent.put([OTHERS, STARTING, RUNNING, FINISHED])
    assert unsent.take(3) == [OTHERS]
    assert unsent.take(3) == [STARTING, RUNNING, FINISHED]


def test_a_task_with_more_reports_than_a_message_holds_is_split_in_order() -> None:
    unsent = UnsentReports()
    unsent.put([STARTING, RUNNING, FINISHED, OTHERS])
    assert [unsent.take(2) for _ in range(3)] == [[STARTING, RUNNING], [FINISHED, OTHERS], []]
    assert len(unsent) == 0
