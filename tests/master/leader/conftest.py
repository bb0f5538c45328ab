"""Fixtures for the tests of the leader."""

import pytest

from trimast.master.leader.settings import LeaderSettings


@pytest.fixture
def rare_ticks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make simulated hours cheap: most of their cost is in periodic tasks with nothing to do."""
    monkeypatch.setattr(LeaderSettings, "tick_ms", 10_000)
