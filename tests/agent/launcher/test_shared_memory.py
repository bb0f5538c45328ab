"""Files in /dev/shm are removed when their task exits."""

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.harness.launcher.reports import next_exit
from tests.harness.launcher.rig import OWN_NETWORK, Rig

WAYS = pytest.mark.parametrize("box", [{}, OWN_NETWORK], ids=["plain", "own network"])
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can create namespaces")


@needs_root
@WAYS
def test_files_in_shared_memory_are_removed_with_their_task(
    shared_held: Rig, box: dict[str, Any]
) -> None:
    name = f"trimast-test-{os.getpid()}"
    shared_held.start(
        "t", f"echo x > /dev/shm/{name}; ls /dev/shm; pwd", own_shm=True, restrictions=box
    )
    assert next_exit(shared_held)["exit_code"] == 0
    assert (shared_held.boxes / "t.stdout").read_text() == f"{name}\n{shared_held.boxes}\n"
    assert not Path("/dev/shm", name).exists()
    shared_held.start("u", f"test -e /dev/shm/{name}", own_shm=True, restrictions=box)
    assert next_exit(shared_held)["exit_code"] == 1


@needs_root
def test_shared_memory_counts_as_memory_of_the_task(shared_held: Rig) -> None:
    if not shared_held.has_cgroups:
        pytest.skip("needs cgroups")
    shared_held.start("t", "exec head -c 100M /dev/zero > /dev/shm/x", own_shm=True)
    news = next_exit(shared_held)
    assert (news["signal"], bool(news["memory"])) == (signal.SIGKILL, True)


@needs_root
def test_tasks_see_the_machines_shared_memory_only_if_they_share_it(shared_held: Rig) -> None:
    place = Path("/dev/shm", f"trimast-test-{os.getpid()}")
    place.touch()
    try:
        for own_shm in (False, True, False):
            name = f"t{len(list(shared_held.boxes.glob('*.stdout')))}"
            shared_held.start(name, f"test -e {place}", own_shm=own_shm)
            assert next_exit(shared_held)["exit_code"] == int(own_shm)
    finally:
        place.unlink()


@needs_root
def test_mounts_of_the_machine_appear_in_running_tasks(held: Rig, tmp_path: Path) -> None:
    """Otherwise a file system that is mounted later would be missing there."""
    place = tmp_path / "mounted"
    place.mkdir()
    if os.system(f"mount -t tmpfs none {place} && mount --make-shared {place}"):
        pytest.skip("this machine allows no mounts")
    try:
        (place / "later").mkdir()
        held.start("t", f"until test -e {place}/later/file; do sleep 0.01; done", own_shm=True)
        assert held.next()["phase"] == "running"
        os.system(f"mount -t tmpfs none {place}/later && touch {place}/later/file")
        assert next_exit(held)["exit_code"] == 0
    finally:
        os.system(f"umount -R {place}")


def run_without_threads(code: str) -> str:
    """Return the output of a new process, since that of the tests has threads and must not fork."""
    imports = "import os; from trimast.agent.launcher.mount_namespaces import *"
    return subprocess.check_output([sys.executable, "-c", f"{imports}\n{code}"], text=True).strip()


def test_only_root_can_mount() -> None:
    assert run_without_threads("print(MountNamespaces().can_mount)") == str(os.geteuid() == 0)


def response_to(action: str) -> str:
    return run_without_threads(f"print(try_in_child(lambda: {action}))")


def test_the_reason_is_that_of_the_failure() -> None:
    assert response_to("os.chdir('/')") == "None"
    assert "No such file or directory" in response_to("os.chdir('/missing')")
