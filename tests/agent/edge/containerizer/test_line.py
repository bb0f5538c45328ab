"""Start orders wait until the order of their predecessor has been sent."""

import pytest

from agent.edge.containerizer.line import PrefetchQueue
from agent.launcher.messages import StartTask
from tests.agent.launcher.rig import launch_id

FIRST = StartTask(launch_id("a"), "/bin/true", (), {}, "/box", "out", "err", None)
SECOND = StartTask(
    launch_id("b"), "/bin/true", (), {}, "/box", "out", "err", None, predecessor=FIRST.launch
)


def test_an_order_follows_that_of_its_predecessor() -> None:
    line = PrefetchQueue()
    line.begin(FIRST.launch)
    line.begin(SECOND.launch)
    assert line.must_wait(SECOND)
    assert not line.must_wait(FIRST)
    assert line.release(FIRST.launch) == SECOND
    assert not line.must_wait(SECOND), "the launcher knows the first one"


@pytest.mark.parametrize("is_waiting", [True, False])
def test_a_waiting_order_can_be_cancelled(is_waiting: bool) -> None:
    line = PrefetchQueue()
    line.begin(FIRST.launch)
    if is_waiting:
        line.must_wait(SECOND)
    assert line.cancel(SECOND.launch) is is_waiting
    assert line.release(FIRST.launch) is None
