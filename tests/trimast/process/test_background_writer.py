"""Under load, lines are written in batches, and a flush does not wait for the next batch."""

import pytest

from trimast.process import background_writer
from trimast.process.background_writer import BackgroundWriter


def test_a_flush_ends_the_pause_between_two_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background_writer, "BATCH_INTERVAL_S", 3_600)
    monkeypatch.setattr(background_writer, "BURST_BATCHES", 0)
    written: list[bytes] = []
    writer = BackgroundWriter("test", lambda lines, _dropped: written.extend(lines), bytes_max=100)
    for count in range(1, 200):
        writer.append(b"line")
        assert writer.flush(60)
        assert len(written) == count
