"""Tests can control the log in memory."""

from collections.abc import Callable

from tests.harness.replication.in_memory import InMemoryLog
from tests.harness.replication.real_cluster import Recorder
from trimast.replication.replicated_log import (
    Committed,
    OutcomeUnknown,
    ProposalRefused,
    RefusalCause,
)


class Fixture:
    def __init__(self) -> None:
        self.callbacks: list[Callable[[], None]] = []
        self.recorder = Recorder()
        self.log = InMemoryLog(self.recorder, self.recorder, later=self.callbacks.append)
        self.outcomes: list[object] = []

    def run(self) -> None:
        while self.callbacks:
            self.callbacks.pop(0)()


def test_nothing_is_committed_while_the_log_is_held() -> None:
    f = Fixture()
    f.log.gain_leadership()
    f.log.hold()
    f.log.propose(b"x", f.outcomes.append)
    f.run()
    assert f.outcomes == []
    f.log.release()
    f.run()
    assert f.outcomes == [Committed(3, 1)]


def test_a_dropped_outcome_is_unknown_though_committed() -> None:
    f = Fixture()
    f.log.gain_leadership()
    f.log.drop_next_outcome()
    f.log.propose(b"x", f.outcomes.append)
    f.run()
    assert f.outcomes == [OutcomeUnknown()]
    assert f.recorder.applied == [b"x"]


def test_open_proposals_may_be_committed_or_dropped() -> None:
    for commit_open, applied in ((True, [b"x"]), (False, [])):
        f = Fixture()
        f.log.gain_leadership()
        f.log.propose(b"x", f.outcomes.append)
        f.log.lose_leadership(commit_open=commit_open)
        f.run()
        assert f.outcomes == [OutcomeUnknown()]
        assert f.recorder.applied == applied


def test_a_log_that_does_not_lead_refuses_proposals() -> None:
    f = Fixture()
    f.log.propose(b"x", f.outcomes.append)
    f.run()
    assert f.outcomes == [ProposalRefused(RefusalCause.NOT_LEADING)]
