"""The age of a sandbox follows neither steps of the wall clock nor restarts of the agent."""

from pathlib import Path
from random import Random

import pytest

from trimast.agent.sandbox import file_clock
from trimast.agent.sandbox.file_clock import FileClock
from trimast.model.units import DAY_MS


@pytest.mark.parametrize("seed", range(10))
def test_a_file_is_as_old_as_the_machine_has_run_since(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    random = Random(seed)
    true_ms = booted_ms = offset_ms = 0
    monkeypatch.setattr(file_clock, "monotonic_ms", lambda: true_ms - booted_ms)
    monkeypatch.setattr(file_clock, "wall_ms", lambda: true_ms + offset_ms)
    monkeypatch.setattr(file_clock, "read_boot_id", lambda: str(booted_ms))
    clock = FileClock()
    stamps_s: dict[int, float] = {}
    for day in random.sample(range(1, 20_000), 30):
        true_ms += random.randrange(1, 600_000)
        stamps_s[true_ms] = (true_ms + offset_ms) / 1000
        clock.save(tmp_path / "clock")
        offset_ms = day * DAY_MS
        if random.random() < 0.5:
            booted_ms = random.choice([booted_ms, true_ms])
            clock = FileClock()
            clock.load(tmp_path / "clock")
        for written_ms, stamp_s in stamps_s.items():
            assert booted_ms + clock.to_monotonic(stamp_s) == written_ms
