import pytest

from tests.harness.agent.one_agent import FINISHED, KEY, RUNNING, STARTING, uuid
from trimast.agent.core.tasks.task import ACKNOWLEDGED_MAX, Phase, Task, UpdateStream


@pytest.mark.parametrize("phase", list(Phase))
def test_a_task_lives_until_its_last_report_is_made(phase: Phase) -> None:
    assert Task(KEY, 7, phase).is_live == (phase is not Phase.ENDED)


def test_only_the_newest_acknowledged_statuses_are_kept() -> None:
    task = Task(KEY, 7, Phase.RUNNING)
    for number in range(ACKNOWLEDGED_MAX + 2):
        task.record_acknowledged(uuid(number))
    assert len(task.acknowledged) == ACKNOWLEDGED_MAX
    assert uuid(1) not in task.acknowledged


def written_stream() -> UpdateStream:
    stream = UpdateStream()
    for update in (STARTING, RUNNING):
        stream.add(update)
    stream.mark_written(2)
    return stream


def test_reports_are_sent_only_after_they_are_written() -> None:
    stream = UpdateStream()
    stream.add(STARTING)
    assert stream.next_to_send() == []
    stream.mark_written(1)
    assert stream.next_to_send() == [STARTING]


def test_sent_reports_are_not_sent_again_without_rewind() -> None:
    stream = written_stream()
    assert stream.next_to_send() == [STARTING, RUNNING]
    assert stream.next_to_send() == []
    stream.rewind()
    assert stream.next_to_send() == [STARTING, RUNNING]


def test_acknowledged_reports_are_removed() -> None:
    stream = written_stream()
    assert stream.take(uuid(1)) == STARTING
    assert stream.take(uuid(1)) is None
    assert stream.next_to_send() == [RUNNING]


def test_reports_that_are_not_on_disk_cannot_be_acknowledged() -> None:
    stream = written_stream()
    stream.add(FINISHED)
    assert stream.take(FINISHED.uuid) is None


def test_numbers_have_no_gap() -> None:
    with pytest.raises(AssertionError):
        UpdateStream().add(RUNNING)


def test_settled_is_the_number_before_the_first_unacknowledged_report() -> None:
    stream = written_stream()
    assert stream.settled == 0
    stream.take(uuid(2))
    assert stream.settled == 0
    stream.take(uuid(1))
    assert stream.settled == 2


def test_a_restored_stream_continues_its_numbers() -> None:
    stream = UpdateStream()
    stream.restore(RUNNING)
    stream.restore(RUNNING)
    assert (stream.unacknowledged, stream.newest, stream.written) == ([RUNNING], 2, 2)
    stream.add(FINISHED)
