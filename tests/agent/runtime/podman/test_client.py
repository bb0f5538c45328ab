"""Calls of podman, and its failures."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.harness.agent.container_node import fake_rules
from tests.harness.conditions import until
from trimast.agent.core.limits import ImagePull
from trimast.agent.runtime.podman.client import (
    Podman,
    PodmanFailed,
    RegistryUnavailable,
    classify_registry_error,
)
from trimast.agent.runtime.podman.images import Images
from trimast.agent.runtime.podman.settings import PodmanRules
from trimast.agent.sandbox.contents import Size


@pytest.fixture
def rules(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> PodmanRules:
    return fake_rules(tmp_path / "home", monkeypatch)


def ask(rules: PodmanRules, question: Callable[[Podman], Awaitable[object]]) -> object:
    async def main() -> object:
        return await question(Podman(rules))

    return asyncio.run(main())


def provide(rules: PodmanRules, image: str, user: str = "", *, always: bool = False) -> str:
    images = Images(Podman(rules), rules, Path.home() / "receipts")
    return asyncio.run(images.provide(image, user, always=always))


def pulls(tmp_path: Path) -> int:
    return (tmp_path / "home/podman/calls").read_text().count('"pull"')


def test_an_image_is_pulled_if_it_is_missing_or_a_new_pull_is_wanted(
    rules: PodmanRules, tmp_path: Path
) -> None:
    provide(rules, "good", always=False)
    assert pulls(tmp_path) == 0
    provide(rules, "good", always=True)
    assert pulls(tmp_path) == 1
    always = replace(rules, pull=ImagePull.ALWAYS)
    provide(always, "good", always=False)
    assert pulls(tmp_path) == 2

    async def many(podman: Podman) -> None:
        images = Images(podman, rules, tmp_path)
        await asyncio.gather(*(images.provide("far", always=False) for _ in range(3)))

    ask(rules, many)
    assert pulls(tmp_path) == 3


def test_each_user_pulls_an_image_once_also_across_restarts(
    rules: PodmanRules, tmp_path: Path
) -> None:
    for user in ("ann", "bob", "ann"):
        assert provide(rules, "good", user) == "good"
    assert pulls(tmp_path) == 2


def test_with_image_pull_never_a_missing_image_fails(rules: PodmanRules, tmp_path: Path) -> None:
    never = replace(rules, pull=ImagePull.NEVER)
    provide(never, "good", always=True)
    with pytest.raises(PodmanFailed, match="the agent has --image-pull never"):
        provide(never, "far", always=True)
    assert pulls(tmp_path) == 0


def test_a_missing_container_has_no_state_and_can_be_removed(rules: PodmanRules) -> None:
    assert ask(rules, lambda podman: podman.inspect("x")) is None
    ask(rules, lambda podman: podman.remove("x"))
    assert ask(rules, lambda podman: podman.containers_of("me")) == {}


@pytest.mark.parametrize(
    ("program", "fault"),
    [
        ("", "tasks with images are disabled"),
        ("no-such-podman", "no-such-podman is not installed"),
        ("/etc/passwd", "is not installed on this machine"),
    ],
)
def test_without_podman_the_error_says_what_is_missing(program: str, fault: str) -> None:
    with pytest.raises(PodmanFailed, match=fault):
        ask(PodmanRules(program), lambda podman: podman.check())


def test_a_hanging_podman_times_out(rules: PodmanRules, tmp_path: Path) -> None:
    slow = tmp_path / "slow"
    slow.write_text("#!/bin/sh\nexec sleep 60\n")
    slow.chmod(0o755)
    hasty = replace(rules, program=str(slow), pull=ImagePull.ALWAYS, pull_timeout_ms=50)
    with pytest.raises(PodmanFailed, match=r"podman pull x timed out after 0.05 s"):
        ask(hasty, lambda podman: podman.pull("x"))


def test_a_ping_waits_for_a_hung_podman_once_a_task_has_needed_it(
    rules: PodmanRules, tmp_path: Path
) -> None:
    async def hang(podman: Podman) -> None:
        await podman.check()
        await podman.ping()
        marker = tmp_path / "called"
        program = tmp_path / "podman"
        program.unlink()
        program.write_text(f"#!/bin/sh\ntouch {marker}\nexec sleep 600\n")
        program.chmod(0o700)
        await Podman(linked_rules).ping()
        assert not marker.exists()

        ping = asyncio.create_task(podman.ping())
        await until(marker.exists)
        assert not podman.is_changing_storage()
        marker.unlink()
        pull = asyncio.create_task(podman.pull("far"))
        await until(marker.exists)
        assert podman.is_changing_storage()
        assert ping.cancel()
        assert pull.cancel()
        await asyncio.wait([ping, pull])

    (tmp_path / "podman").symlink_to(rules.program)
    linked_rules = replace(rules, program=str(tmp_path / "podman"))
    ask(linked_rules, hang)


@pytest.mark.parametrize(
    ("name", "errors", "is_transient"),
    [
        ("r.test/a", "dial tcp 127.0.0.1:1: connect: connection refused", True),
        ("r.test/a", "x" * 600 + ": unexpected HTTP status: 503 Service Unavailable", True),
        ("r.test/a", "reading manifest: toomanyrequests: rate limit", True),
        ("r.test/a", "retrying: connection refused\nError: manifest unknown", False),
        ("r.test/a", "dial tcp: lookup r.test: no such host", False),
        ("localhost/a", "dial tcp 127.0.0.1:443: connect: connection refused", False),
    ],
)
def test_errors_of_a_registry_are_classified(name: str, errors: str, is_transient: bool) -> None:
    error = classify_registry_error("pull", name, errors)
    assert isinstance(error, RegistryUnavailable) is is_transient


def test_too_much_output_is_an_error(rules: PodmanRules, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("trimast.agent.runtime.podman.client.OUTPUT_BYTES_MAX", 2)
    with pytest.raises(PodmanFailed, match="exceeds the limit of 2 bytes"):
        ask(rules, Podman.list_images)


def test_an_image_is_charged_to_the_first_user_who_pulls_it(rules: PodmanRules) -> None:
    provide(rules, "far", "ann")
    provide(rules, "far", "bob")
    store = Path.home()
    (store / "podman/store_at_home").touch()

    def measure(device: int) -> dict[str, Size]:
        images = Images(Podman(rules), rules, Path.home() / "receipts")
        return asyncio.run(images.collector.measure(device))

    assert measure(store.stat().st_dev).keys() == {"ann"}
    assert measure(store.stat().st_dev + 1) == {}


def test_the_memory_of_a_pull_is_limited_with_that_of_its_children(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program = tmp_path / "podman"
    program.write_text("#!/bin/sh\ndd if=/dev/zero bs=32M count=1 | sleep 60\n")
    program.chmod(0o755)
    monkeypatch.setattr("trimast.agent.runtime.podman.client.MEMORY_MIB_MAX", 24)
    with pytest.raises(PodmanFailed, match="exceeds the limit of 24 MiB of memory"):
        ask(PodmanRules(program=str(program)), lambda podman: podman.pull("far"))
