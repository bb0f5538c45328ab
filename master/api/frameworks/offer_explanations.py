"""Explains why a framework gets no offers, for the web UI and the CLI."""

from collections import Counter
from typing import Final

from trimast.master.leader.state import LeaderState
from trimast.master.views.frameworks.offer_reasons import Verdict, reasons, verdicts
from trimast.model.ids import FrameworkId
from trimast.process.clock import monotonic_ms
from trimast.process.event_loop import rest

AGENTS_PER_BATCH: Final = 500


async def explain_offers(leader: LeaderState, framework_id: FrameworkId) -> list[str]:
    """Return the reasons why a registered framework gets no offers."""
    agents: Counter[Verdict] = Counter()
    for number, verdict in enumerate(verdicts(leader, framework_id, monotonic_ms()), 1):
        agents[verdict] += 1
        if number % AGENTS_PER_BATCH == 0:
            await rest()
    return reasons(leader, framework_id, agents, monotonic_ms())
