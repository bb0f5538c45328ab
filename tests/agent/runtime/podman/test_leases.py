"""The launcher freezes a container whose lease has expired, with and without cgroups."""

import asyncio
import time
from pathlib import Path

import pytest

from tests.harness.agent.container_node import (
    REAL_IMAGE,
    ContainerNode,
    play,
    real_rules,
    why_no_real_podman,
)
from tests.harness.agent.one_agent import KEY
from tests.harness.conditions import until
from trimast.agent.core import events as ev
from trimast.agent.core.limits import Isolation
from trimast.model.ids import LaunchId


@pytest.mark.long
@pytest.mark.parametrize("isolation", [Isolation.PROCESS, Isolation.AUTO])
def test_a_container_whose_lease_has_expired_never_runs_again(
    tmp_path: Path, isolation: Isolation
) -> None:
    async def story(node: ContainerNode) -> None:
        def renew(for_s: float) -> None:
            until_s = time.clock_gettime(time.CLOCK_BOOTTIME) + for_s
            node.processes.renew_lease(until_s, [LaunchId(KEY, 7)])

        renew(3600)
        node.start("trap 'echo saved' TERM; while :; do echo x; sleep 0.02; done", needs_lease=True)
        await node.next(ev.ProcessStarted)
        await until(lambda: "x" in node.written())
        renew(0.2)
        assert (await node.next(ev.ProcessFrozen)).is_frozen
        await asyncio.sleep(0.1)
        written = node.written()
        node.processes.terminate(KEY, 7, reports_killed=True)
        await asyncio.sleep(0.5)
        node.processes.kill(KEY, 7)
        await node.termination()
        assert node.written() == written

    if why_no_real_podman():
        pytest.skip(why_no_real_podman())
    play(tmp_path, real_rules(), isolation, REAL_IMAGE, story)
