"""A container succeeds only with all its output, also if `podman run` is terminated early."""

import asyncio
import errno
import fcntl
import os
import signal
from pathlib import Path

import pytest

from tests.harness.agent.container_node import (
    FAKE_IMAGE,
    REAL_IMAGE,
    SUCCESS,
    UNCONFIRMED,
    WAITING,
    ContainerNode,
    fake_rules,
    play,
    release,
    why_no_real_podman,
    wrap_runtime,
)
from tests.harness.agent.one_agent import KEY
from tests.harness.conditions import until
from tests.harness.launcher.rig import is_alive
from trimast.agent.core import events as ev
from trimast.agent.core.limits import Isolation
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.agent.runtime.podman import containers
from trimast.agent.runtime.podman.containers import RECORDS


def is_waiting_for_lock(pid: int) -> bool:
    lines = (line.split() for line in Path("/proc/locks").read_text().splitlines())
    return any("->" in words and str(pid) in words for words in lines)


@pytest.mark.parametrize("isolation", [Isolation.PROCESS, Isolation.AUTO])
def test_a_container_does_not_succeed_if_podman_is_terminated_before_it_copies_the_output(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, isolation: Isolation
) -> None:
    if why_no_real_podman():
        pytest.skip(why_no_real_podman())
    # Between the start of a container and the copying, podman appends to its log of events. The
    # runtime waits before the start, so that the test can lock that log.
    rules = wrap_runtime(
        tmp_path,
        'case " $* " in *" start "*)\n'
        f"    touch {tmp_path}/starting\n"
        f"    timeout 60 sh -c 'until test -e {tmp_path}/locked; do sleep 0.01; done'\n"
        'esac\nexec $runtime "$@"\n',
    )
    settings = tmp_path / "containers.conf"
    settings.write_text(
        f'[engine]\nevents_logger = "file"\nevents_logfile_path = "{tmp_path}/events"\n'
    )
    monkeypatch.setenv("CONTAINERS_CONF", str(settings))

    async def story(node: ContainerNode) -> None:
        node.start("echo result")
        started = await node.next(ev.ProcessStarted)
        await until((tmp_path / "starting").exists)
        [monitor_file] = (tmp_path / "launcher" / RECORDS).glob("*.monitor")
        monitor_pid = int(monitor_file.read_text())
        with (tmp_path / "events.lock").open("a") as lock:
            await asyncio.to_thread(fcntl.lockf, lock, fcntl.LOCK_EX)
            (tmp_path / "locked").touch()
            await until(lambda: is_waiting_for_lock(started.pid))
            await until(lambda: has_recorded_exit(monitor_pid))
            os.kill(started.pid, signal.SIGTERM)
            await until(lambda: not is_alive(started.pid))
        end = await node.termination()
        assert node.written() == ""
        assert not isinstance(end, ev.ProcessExited) or end.exit_code != 0
        assert not node.has_container()

    play(tmp_path, rules, isolation, REAL_IMAGE, story)


def has_recorded_exit(monitor_pid: int) -> bool:
    """Return whether conmon has written the exit code of its container."""
    words = Path(f"/proc/{monitor_pid}/cmdline").read_text().split("\0")
    directory = words[words.index("--exit-dir") + 1]
    container_id = words[words.index("-c") + 1]
    return Path(directory, container_id).exists()


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize(
    ("flag", "line", "end"),
    [
        ("no_fault", "true", SUCCESS),
        ("disk_full", "true", SUCCESS),
        ("terminated_late", "true", UNCONFIRMED),
        ("terminated_late", "exit 3", UNCONFIRMED),
        ("no_fault", "exit 3", ev.ProcessExited(KEY, 7, 3, None)),
    ],
)
def test_exit_code_0_counts_only_after_a_regular_exit_of_podman(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    flag: str,
    line: str,
    end: ContainerEvent,
    is_restarted: bool,
) -> None:
    rules = fake_rules(tmp_path / "home", monkeypatch)
    (tmp_path / "home/podman" / flag).touch()

    async def story(node: ContainerNode) -> None:
        node.start(f"{WAITING}; {line}")
        started = await node.next(ev.ProcessStarted)
        if is_restarted:
            await node.processes.close(end=False)
        release(node)
        if is_restarted:
            await until(lambda: not is_alive(started.pid))
            await node.restart()
            node.find()
        assert await node.termination() == end

    play(tmp_path, rules, Isolation.PROCESS, FAKE_IMAGE, story)


@pytest.mark.parametrize(
    ("version", "has_option"),
    [
        ("4.0.3", False),
        ("4.1.0", True),
        ("4.9.4-rhel", True),
        ("5.2.5", True),
        ("5.3.0", False),
        ("5.10.0", False),
        ("6.0.0-dev", False),
    ],
)
def test_only_the_affected_releases_of_podman_get_its_hidden_option(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: str, has_option: bool
) -> None:
    rules = fake_rules(tmp_path / "home", monkeypatch)
    (tmp_path / "home/podman/version").write_text(f"{version}\n")

    async def story(node: ContainerNode) -> None:
        node.start("true")
        assert await node.termination() == SUCCESS

    play(tmp_path, rules, Isolation.PROCESS, FAKE_IMAGE, story)
    assert ("--memory-profile" in (tmp_path / "home/podman/calls").read_text()) is has_option


@pytest.mark.parametrize(
    ("number", "is_declined"), [(errno.ENOSPC, True), (errno.EMFILE, True), (errno.EACCES, False)]
)
def test_a_start_that_cannot_create_the_marker_fails_and_leaves_no_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int, is_declined: bool
) -> None:
    def fail(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(containers, "create_marker", fail)
    rules = fake_rules(tmp_path / "home", monkeypatch)

    async def story(node: ContainerNode) -> None:
        node.start("true")
        failure = await node.next(ev.StartFailed)
        assert os.strerror(number) in failure.reason
        assert failure.is_declined is is_declined
        assert list((tmp_path / "launcher" / RECORDS).iterdir()) == []

    play(tmp_path, rules, Isolation.PROCESS, FAKE_IMAGE, story)
