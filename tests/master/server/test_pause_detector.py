"""A master knows when it has just resumed from a pause."""

from trimast.master.server.pause_detector import BACKLOG_PROBES, PAUSE_MIN_MS, PauseDetector


def test_a_pause_is_known_before_the_next_probe_and_until_its_backlog_is_read() -> None:
    now_ms = 0
    pauses = PauseDetector(lambda: now_ms)
    now_ms = PAUSE_MIN_MS - 1
    assert not pauses.has_just_resumed()
    now_ms = PAUSE_MIN_MS
    for _ in range(1 + BACKLOG_PROBES):
        assert pauses.has_just_resumed()
        pauses.probe()
    assert not pauses.has_just_resumed()
