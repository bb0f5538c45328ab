"""Orders for the launcher, made from tasks."""

import os
from pathlib import Path
from typing import Any, cast

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from agent.edge.containerizer import preparing
from agent.edge.containerizer.client_uids import UidAllocator
from agent.edge.containerizer.gpu_devices import MachineGpus
from agent.edge.containerizer.isolation_settings import IsolationSettings
from agent.edge.containerizer.preparing import LaunchPreparer, Prepared
from agent.edge.containerizer.terminals import Terminals
from agent.edge.sandbox.sandboxes import Sandboxes
from agent.effects import StartProcess
from agent.isolation.modes import Isolation
from agent.isolation.users import CLIENT
from agent.launcher.messages import StartTask
from tests.agent.one_agent import AGENT, KEY, task_info
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, ImageInfo
from trimast.model.ids import ExecutorId
from trimast.model.resources_text import resources_from_text


def prepared(
    folder: Path, settings: IsolationSettings, user: str = "", **command: Any
) -> StartTask:
    boxes = Sandboxes(folder, kept_max=9, age_max_ms=10**9)
    none = cast("Any", None)
    orders = LaunchPreparer(boxes, settings, lambda: False, none, none, Terminals(folder))
    task = replace(task_info(KEY), command=CommandInfo("true", **command))
    return orders.prepare(StartProcess(AGENT, KEY, 7, task, user))[0]


@pytest.mark.parametrize("share_dev_shm", [False, True])
def test_tasks_share_the_machines_memory_only_on_request(
    tmp_path: Path, share_dev_shm: bool
) -> None:
    settings = IsolationSettings(Isolation.PROCESS, share_dev_shm=share_dev_shm)
    assert prepared(tmp_path, settings).own_shm is not share_dev_shm


@pytest.mark.parametrize("but", ["", "shared", "executor", "launcher cannot", "counted", "no file"])
def test_other_gpus_are_closed_or_the_log_says_why(tmp_path: Path, but: str) -> None:
    gpus = MachineGpus(((195, 0), (195, 1)))
    settings = IsolationSettings(Isolation.CGROUP, gpus=gpus, share_gpu_devices=but == "shared")
    boxes, none = Sandboxes(tmp_path, kept_max=9, age_max_ms=10**9), cast("Any", None)
    orders = LaunchPreparer(
        boxes, settings, lambda: True, none, none, none, None, lambda: but != "launcher cannot"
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
    monkeypatch.setattr(preparing, "_TMP", (tmp_path,) if is_below_tmp else ())
    settings = IsolationSettings(
        Isolation.PROCESS, client_uids=UidAllocator(tmp_path, range(900_000, 900_003))
    )
    start = prepared(tmp_path, settings, f"{CLIENT}ann")
    assert start.restrictions.namespaces == ("ipc",)
    if is_below_tmp:
        assert start.own_tmp == "", "it would hide the sandbox from the task"
    else:
        facts = Path(start.folder, ".tmp").stat()
        assert start.own_tmp == f"{start.folder}/.tmp"
        assert (facts.st_uid, facts.st_mode & 0o777) == (900_000, 0o700)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can run tasks as others")
@pytest.mark.parametrize("group", [None, ExecutorId("e")])
def test_images_have_uids_of_their_own_unless_they_share_a_folder(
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
        Sandboxes(tmp_path, kept_max=9, age_max_ms=10**9),
        settings,
        lambda: False,
        for_container,
        cast("Any", None),
        Terminals(tmp_path),
    )
    task = replace(task_info(KEY), container=ContainerInfo(image=ImageInfo("alpine")))
    start, _ = orders.prepare(StartProcess(AGENT, KEY, 7, task, f"{CLIENT}ann", group=group))
    assert seen[0].user == ("910000" if group is None else "900000")
    assert Path(start.folder).stat().st_uid == int(seen[0].user)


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
    start = prepared(tmp_path, settings, environment=(("TRIMAST_PEERS", peers),))
    assert Path(start.folder, "hostfile").read_text().split() == hosts
