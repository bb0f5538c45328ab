"""The leader's record of one follower."""

import pytest

from replication.engine.raft.follower import Progress


def test_round_trips_are_smoothed() -> None:
    follower = Progress()
    follower.record_response(sequence=1_000_000, now_s=1.008)
    assert follower.round_trip_s == pytest.approx(0.008)
    follower.record_response(sequence=2_000_000, now_s=2.016)
    assert follower.round_trip_s == pytest.approx(0.009)


def test_late_answers_do_not_set_the_contact_back() -> None:
    follower = Progress()
    follower.record_response(sequence=2_000_000, now_s=2.1)
    follower.record_response(sequence=1_000_000, now_s=2.2)
    assert (follower.contact_s, follower.acked_sequence) == (2.0, 2_000_000)
