"""The exits of containers after the launcher was killed."""

import signal
from pathlib import Path

import pytest

from tests.harness.agent.container_node import (
    FAKE_IMAGE,
    WAITING,
    ContainerNode,
    fake_rules,
    play,
    release,
)
from tests.harness.agent.one_agent import KEY
from tests.harness.conditions import until
from tests.harness.launcher.rig import is_alive
from trimast.agent.core import events as ev
from trimast.agent.core.limits import Isolation
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.local.processes import keepers_under, launchers_under, send


@pytest.mark.parametrize(
    ("is_keeper_killed", "is_podman_interrupted", "exit_code", "end"),
    [
        (False, False, 0, ev.ProcessExited(KEY, 7, 0, None)),
        (False, True, 0, ev.ProcessVanished(KEY, 7, ev.VanishReason.CONTAINER_UNKNOWN)),
        # Nobody can tell whether `podman run` was killed while it copied the last output.
        (True, False, 0, ev.ProcessVanished(KEY, 7, ev.VanishReason.LAUNCHER_DIED)),
        (True, True, 0, ev.ProcessVanished(KEY, 7, ev.VanishReason.LAUNCHER_DIED)),
        (True, False, 4, ev.ProcessExited(KEY, 7, 4, None)),
        (True, True, 4, ev.ProcessVanished(KEY, 7, ev.VanishReason.LAUNCHER_DIED)),
    ],
)
def test_a_container_succeeds_only_if_podman_run_was_seen_to_succeed_after_it(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    is_keeper_killed: bool,
    is_podman_interrupted: bool,
    exit_code: int,
    end: ContainerEvent,
) -> None:
    rules = fake_rules(tmp_path / "home", monkeypatch)

    async def story(node: ContainerNode) -> None:
        node.start(f"{WAITING}; exit {exit_code}")
        started = await node.next(ev.ProcessStarted)
        await node.processes.close(end=False)
        keepers = list(keepers_under(tmp_path)) if is_keeper_killed else []
        for process in (*keepers, *launchers_under(tmp_path)):
            send(process, signal.SIGKILL)
        await until(lambda: not any(launchers_under(tmp_path)))
        if is_podman_interrupted:
            (tmp_path / "home/podman/terminated_early").touch()
            await until(lambda: not is_alive(started.pid))
            if not is_keeper_killed:
                await until(lambda: any(tmp_path.glob(f"launcher/orphans/{started.pid}-*")))
            release(node)
            await until(lambda: any(tmp_path.glob("home/podman/*/exit")))
        await node.restart()
        node.find()
        if not is_podman_interrupted:
            await node.next(ev.ProcessStarted)
            release(node)
        assert await node.termination() == end

    play(tmp_path, rules, Isolation.PROCESS, FAKE_IMAGE, story)
