"""Orders for the launcher, made from tasks."""

import os
import resource
import tempfile
from pathlib import Path
from typing import Any, cast

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from tests.harness.agent.one_agent import AGENT, KEY, task_info
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.limits import Isolation
from trimast.agent.core.users import CLIENT
from trimast.agent.launcher.messages import StartTask
from trimast.agent.runtime import preparation
from trimast.agent.runtime.command_line import CannotStart
from trimast.agent.runtime.gpu_devices import MachineGpus
from trimast.agent.runtime.isolation import IsolationSettings
from trimast.agent.runtime.preparation import LaunchPreparer, Prepared, restrictions_of
from trimast.agent.runtime.terminals import Terminals
from trimast.agent.runtime.uids import UidAllocator
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.command import CommandInfo
from trimast.model.container import CAPABILITIES, ContainerInfo, ImageInfo, Network, Rlimit
from trimast.model.ids import ExecutorId
from trimast.model.jobs.process_options import DEFAULT_OPTIONS, ProcessOptions
from trimast.model.resource_syntax import resources_from_text


def prepared(
    directory: Path,
    settings: IsolationSettings,
    user: str = "",
    options: ProcessOptions = DEFAULT_OPTIONS,
    can_mount: bool = True,
    **command: Any,
) -> StartTask:
    boxes = Sandboxes(directory)
    none = cast("Any", None)
    orders = LaunchPreparer(
        boxes,
        settings,
        lambda: False,
        none,
        none,
        Terminals(directory),
        none,
        can_mount=lambda: can_mount,
    )
    task = replace(task_info(KEY), command=CommandInfo("true", **command))
    return orders.prepare(StartProcess(AGENT, KEY, 7, task, user, options=options))[0]


@pytest.mark.parametrize("share_dev_shm", [False, True])
def test_tasks_share_the_machines_memory_only_on_request(
    tmp_path: Path, share_dev_shm: bool
) -> None:
    settings = IsolationSettings(Isolation.PROCESS, share_dev_shm=share_dev_shm)
    assert prepared(tmp_path, settings).own_shm is not share_dev_shm


def test_a_sandbox_that_a_private_dev_shm_would_hide_is_refused_with_the_remedy() -> None:
    private = IsolationSettings(Isolation.PROCESS)
    shared = IsolationSettings(Isolation.PROCESS, share_dev_shm=True)
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        with pytest.raises(CannotStart, match="--share-dev-shm"):
            prepared(Path(directory, "private"), private)
        prepared(Path(directory, "shared"), shared)
        prepared(Path(directory, "unprivileged"), private, can_mount=False)


@pytest.mark.parametrize("but", ["", "shared", "executor", "launcher cannot", "counted", "no file"])
def test_other_gpus_are_closed_or_the_log_says_why(tmp_path: Path, but: str) -> None:
    gpus = MachineGpus(((195, 0), (195, 1)))
    settings = IsolationSettings(Isolation.CGROUP, gpus=gpus, share_gpu_devices=but == "shared")
    boxes, none = Sandboxes(tmp_path), cast("Any", None)
    orders = LaunchPreparer(
        boxes,
        settings,
        lambda: True,
        none,
        none,
        none,
        none,
        None,
        lambda: but != "launcher cannot",
    )
    own = {"counted": (), "no file": ("1", "2")}.get(but, ("1",))
    task = replace(task_info(KEY), resources=resources_from_text("cpus:1;mem:32;gpus:1"))
    order = StartProcess(AGENT, KEY, 7, task, "", gpus=own, is_executor=but == "executor")
    with capture_logs() as logs:
        bounds = orders.prepare(order)[0].bounds
        orders.prepare(replace(order, fence=8))
    is_on_purpose = but in {"", "shared", "executor"}
    assert [each["event"] for each in logs] == ([] if is_on_purpose else ["gpus_stay_open"])
    assert bounds is not None
    assert bounds.closed_devices == (() if but else ((195, 0),))


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can run tasks as others")
@pytest.mark.parametrize("is_below_tmp", [False, True])
def test_tasks_of_clients_share_no_tmp_and_no_ipc(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_below_tmp: bool
) -> None:
    monkeypatch.setattr(preparation, "_TMP", (tmp_path,) if is_below_tmp else ())
    settings = IsolationSettings(
        Isolation.PROCESS, client_uids=UidAllocator(tmp_path, range(900_000, 900_003))
    )
    start = prepared(tmp_path, settings, f"{CLIENT}ann")
    assert start.restrictions.namespaces == ("ipc",)
    if is_below_tmp:
        assert start.own_tmp == "", "it would hide the sandbox from the task"
    else:
        facts = Path(start.directory, ".tmp").stat()
        assert start.own_tmp == f"{start.directory}/.tmp"
        assert (facts.st_uid, facts.st_mode & 0o777) == (900_000, 0o700)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can run tasks as others")
@pytest.mark.parametrize("group", [None, ExecutorId("e")])
def test_images_have_uids_of_their_own_unless_they_share_a_directory(
    tmp_path: Path, group: ExecutorId | None
) -> None:
    settings = IsolationSettings(
        Isolation.PROCESS,
        client_uids=UidAllocator(tmp_path, range(900_000, 900_003)),
        image_uids=UidAllocator(tmp_path, range(910_000, 920_000), size=100, name="images"),
    )
    seen: list[StartProcess] = []

    def for_container(order: StartProcess, start: StartTask, *_: object) -> Prepared:
        seen.append(order)
        return start, None

    orders = LaunchPreparer(
        Sandboxes(tmp_path),
        settings,
        lambda: False,
        for_container,
        cast("Any", None),
        Terminals(tmp_path),
        cast("Any", None),
    )
    task = replace(task_info(KEY), container=ContainerInfo(image=ImageInfo("alpine")))
    start, _ = orders.prepare(StartProcess(AGENT, KEY, 7, task, f"{CLIENT}ann", group=group))
    assert seen[0].user == ("910000" if group is None else "900000")
    assert Path(start.directory).stat().st_uid == int(seen[0].user)


def test_tasks_of_users_of_the_machine_share_its_tmp(tmp_path: Path) -> None:
    start = prepared(tmp_path, IsolationSettings(Isolation.PROCESS))
    assert (start.own_tmp, start.restrictions.namespaces) == ("", ())


@pytest.mark.parametrize(
    ("peers", "hosts"),
    [
        ("10.0.0.1:31000,db-1:31001", ["10.0.0.1", "db-1"]),
        ("[fd00::1]:31000,[fd00::2]:31000", ["fd00::1", "fd00::2"]),
        ("10.0.0.1,10.0.0.1,fd00::1", ["10.0.0.1", "10.0.0.1", "fd00::1"]),
    ],
)
def test_instances_that_start_together_have_a_hostfile(
    tmp_path: Path, peers: str, hosts: list[str]
) -> None:
    settings = IsolationSettings(Isolation.PROCESS)
    start = prepared(tmp_path, settings, options=ProcessOptions(peers=tuple(peers.split(","))))
    assert Path(start.directory, "hostfile").read_text().split() == hosts


@pytest.mark.parametrize(
    ("asked", "is_root", "kept"),
    [
        (None, True, None),
        (None, False, ()),
        (ContainerInfo(capabilities=("KILL", "CHOWN")), True, (5, 0)),
        (ContainerInfo(capabilities=("KILL",)), False, ()),
    ],
)
def test_only_root_keeps_capabilities(
    asked: ContainerInfo | None, is_root: bool, kept: tuple[int, ...] | None
) -> None:
    found = restrictions_of(asked, is_root=is_root, new_privileges=False)
    assert (found.capabilities, found.no_new_privs) == (kept, True)


def test_a_root_task_without_capabilities_gets_those_of_the_settings() -> None:
    def kept(asked: ContainerInfo | None, *, is_root: bool) -> tuple[int, ...] | None:
        found = restrictions_of(
            asked, is_root=is_root, new_privileges=False, capabilities=("KILL",)
        )
        return found.capabilities

    assert kept(None, is_root=True) == (5,)
    assert kept(ContainerInfo(capabilities=("CHOWN",)), is_root=True) == (0,)
    assert kept(None, is_root=False) == ()


def test_with_new_privileges_allowed_setuid_programs_work() -> None:
    found = restrictions_of(None, is_root=False, new_privileges=True)
    assert (found.capabilities, found.no_new_privs) == (None, False)


def test_rlimits_and_namespaces_are_converted() -> None:
    asked = ContainerInfo(rlimits=(Rlimit("NOFILE", 5, 6), Rlimit("AS")), own_pids=True)
    found = restrictions_of(asked, is_root=True, new_privileges=False)
    assert found.rlimits == ((resource.RLIMIT_NOFILE, 5, 6), (resource.RLIMIT_AS, None, None))
    assert found.namespaces == ("pid",)
    alone = ContainerInfo(network=Network.NONE)
    assert restrictions_of(alone, is_root=True, new_privileges=False).namespaces == ("net",)
    with pytest.raises(CannotStart, match="LOCKS"):
        restrictions_of(
            ContainerInfo(rlimits=(Rlimit("LOCKS"),)), is_root=True, new_privileges=False
        )


def test_capabilities_have_the_kernels_numbers() -> None:
    assert len(CAPABILITIES) == 41
    assert [CAPABILITIES.index(name) for name in ("CHOWN", "SYS_ADMIN", "BPF")] == [0, 21, 39]
