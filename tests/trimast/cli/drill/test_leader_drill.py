"""The check before a drill tells a master that is unready for a moment from a degraded cluster."""

import asyncio
from collections.abc import Iterator
from itertools import repeat

import pytest

from tests.harness.clients.fake_master import FakeMaster
from trimast.cli.connection import Masters
from trimast.cli.drill import leader_drill
from trimast.cli.errors import Failed
from trimast.net.drill import DRILL_PATH


def check(quorum_risks: Iterator[str]) -> str:
    async def main() -> str:
        async with FakeMaster() as leader:
            leader.api.responses[f"GET {DRILL_PATH}"] = lambda _request: {
                "cluster": "fake",
                "quorum_risk": next(quorum_risks),
                "obstacle": "",
            }
            return await leader_drill.LeaderDrill(
                Masters((leader.http,), 30), tasks=1, role=None
            ).check()

    return asyncio.run(main())


def test_a_drill_waits_for_a_master_that_has_just_started(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leader_drill, "SETTLE_S", 60.0)
    assert check(iter(["m3 is not ready", ""])).startswith("kill the leader of the cluster fake")


def test_a_drill_is_refused_if_a_master_stays_unready(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leader_drill, "SETTLE_S", 0.0)
    with pytest.raises(Failed, match="refuses the drill: m3 is not ready"):
        check(repeat("m3 is not ready"))
