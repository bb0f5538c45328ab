"""Lets machines vanish without closing their connections, and times the move of their services."""

import asyncio
import random
import subprocess
import time
from statistics import median
from typing import Any, Final

from tests.bench.scale.agents import source_address_of
from tests.bench.scale.build_steps import AGENTS_PER_RACK
from tests.bench.scale.fleet import AgentFleet
from tests.bench.scale.masters import Masters
from tests.bench.scale.submitter import constrained_job
from trimast.master.leader.liveness.brake import MASS_LOSS_MIN

_QUIET_S: Final = (2.0, 6.0)
"""The range of the pause after the launch, which must not decide when the next probe is due."""


async def vanish(masters: Masters, fleet: AgentFleet, patience_s: float) -> dict[str, Any]:
    """Drop all packets of a few agents. Call this only in a network namespace of the benchmark."""
    all_racks = range(fleet.size // AGENTS_PER_RACK)
    racks = random.sample(all_racks, min(len(all_racks), MASS_LOSS_MIN - 1))
    await fleet.watch("service-")
    for rack in racks:
        job = constrained_job(f"service-{rack}", f"rack=r{rack}")
        await asyncio.to_thread(masters.submit, {**job, "service": True})
    if not await fleet.until(lambda: len(fleet.starts()) == len(racks), patience_s):
        raise TimeoutError(f"the services did not start in {patience_s:g} s")
    await asyncio.sleep(random.uniform(*_QUIET_S))
    victims = ",".join(source_address_of(start.agent) for start in fleet.starts())
    vanished_s = time.monotonic()
    await asyncio.to_thread(_change_firewall, "--append", victims)
    try:
        is_moved = await fleet.until(lambda: len(fleet.starts(attempt=1)) == len(racks), patience_s)
    finally:
        await asyncio.to_thread(_change_firewall, "--delete", victims)
    took_s = sorted(round(start.at_s - vanished_s, 2) for start in fleet.starts(attempt=1))
    return {
        "recovered": is_moved,
        "vanished_s": median(took_s) if is_moved else None,
        "each_vanished_s": took_s,
    }


def _change_firewall(action: str, addresses: str) -> None:
    # A sender would learn of packets that are dropped on their way out.
    for side in ("--source", "--destination"):
        subprocess.run(["iptables", action, "INPUT", side, addresses, "--jump", "DROP"], check=True)
