"""The arguments of `podman run`, and what is refused before it runs."""

import os
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import AGENT, KEY, task_info
from tests.harness.launcher.rig import launch_id
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.gpus import gpu_variables
from trimast.agent.launcher.cgroups.interface import Bounds
from trimast.agent.runtime.command_line import CannotStart, User
from trimast.agent.runtime.gpu_devices import MachineGpus
from trimast.agent.runtime.podman import security_modules
from trimast.agent.runtime.podman.command import (
    IMAGE_ID,
    ContainerLayout,
    env_file_of,
    locate_volumes,
    run_arguments,
)
from trimast.agent.runtime.podman.mounts import create_in_sandbox
from trimast.agent.runtime.podman.settings import PodmanRules
from trimast.framework.operations import create_volume
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, ImageInfo, Network, Rlimit, Volume
from trimast.model.jobs.process_options import ProcessOptions, VolumeMount
from trimast.model.resources import Resources

PLACE = ContainerLayout(
    "trimast-1",
    launch_id("t"),
    "owner",
    id_file="/run/x.id",
    monitor_file="/run/x.monitor",
    pid_file="/run/x.pid",
    env_file="/run/x.env",
    group="/trimast/a/task-b",
)
SHELL = CommandInfo("echo hi", environment=(("A", "1 2"),))


def words(
    tmp_path: Path,
    image: ImageInfo | None = None,
    command: CommandInfo = SHELL,
    *,
    place: ContainerLayout = PLACE,
    rules: PodmanRules | None = None,
    bounds: Bounds | None = None,
    shared: Path | None = None,
    resources: Resources | None = None,
    user: str = "",
    named_volume: Path | None = None,
    gpus: tuple[str, ...] = (),
    **container: Any,
) -> list[str]:
    asked = ContainerInfo(image=image or ImageInfo("alpine"), **container)
    task = replace(task_info(KEY), command=command, container=asked)
    task = replace(task, resources=resources or task.resources)
    order = StartProcess(AGENT, KEY, 7, task, user, gpus=gpus)
    if named_volume is not None:
        options = ProcessOptions(mounts=(VolumeMount("/db"),))
        order = replace(order, options=options, volume_directories=(str(named_volume),))
    volumes = locate_volumes(order, place.name, tmp_path, rules or PodmanRules())
    create_in_sandbox(volumes)
    return run_arguments(
        order,
        place,
        sandbox=tmp_path,
        shared=shared,
        volumes=volumes,
        bounds=bounds or Bounds(102),
        rules=rules or PodmanRules(),
        new_privileges=False,
    )


def test_a_container_has_its_name_labels_limits_and_cgroup(tmp_path: Path) -> None:
    rules = PodmanRules(args=("--runtime", "runc"), run_args=("--ipc=private",))
    bounds = Bounds(102, 50_000, 64, 32, 10)
    found = words(tmp_path, rules=rules, bounds=bounds)
    assert found[:4] == ["--runtime", "runc", "--cgroup-manager=cgroupfs", "run"]
    assert {
        "--name=trimast-1",
        "--label=trimast.work_dir=owner",
        "--label=trimast.agent=agent-1",
        "--cidfile=/run/x.id",
        "--conmon-pidfile=/run/x.monitor",
        "--pidfile=/run/x.pid",
        "--cgroup-parent=/trimast/a/task-b",
        "--cpu-shares=102",
        "--cpu-quota=50000",
        "--memory=64b",
        "--memory-swap=64b",
        "--memory-reservation=32b",
        "--pids-limit=10",
        "--security-opt=no-new-privileges",
        "--network=host",
        f"--mount=type=bind,src={tmp_path},dst=/mnt/mesos/sandbox",
        "--env-file=/run/x.env",
        "--ipc=private",
    } <= set(found)
    assert not [word for word in found if word.startswith("--user")]


def test_the_environment_is_in_a_file_unless_that_cannot_hold_it(tmp_path: Path) -> None:
    odd = (("KEY", "first\nsecond"), ("#A", "1"), ("LONG", "x" * 70_000), ("CR", "x\r"))
    command = CommandInfo("echo hi", environment=(("PASSWORD", " '\"#s3cret= "), *odd))
    task = replace(task_info(KEY), command=command)
    lines = env_file_of(StartProcess(AGENT, KEY, 7, task, "")).splitlines()
    assert "MESOS_SANDBOX=/mnt/mesos/sandbox" in lines
    assert lines[-1] == "PASSWORD= '\"#s3cret= "
    shown = [word for word in words(tmp_path, command=command) if word.startswith("--env=")]
    assert shown == [f"--env={name}={value}" for name, value in odd]


def test_with_cgroup_v2_the_container_is_below_the_cgroup_of_podman(tmp_path: Path) -> None:
    found = words(tmp_path, place=replace(PLACE, group="", is_split=True))
    assert "--cgroups=split" in found
    assert not [word for word in found if word.startswith("--cgroup-parent")]


@pytest.mark.parametrize(
    ("command", "is_docker", "end"),
    [
        (CommandInfo("a b"), False, ["--entrypoint=/bin/sh", IMAGE_ID, "-c", "a b"]),
        (CommandInfo("p", False, ("p", "x")), False, ["--entrypoint=p", IMAGE_ID, "x"]),
        (CommandInfo("p", False, ("x", "y")), True, [IMAGE_ID, "p", "x", "y"]),
        (CommandInfo("", False), False, [IMAGE_ID]),
        (CommandInfo("", False, ("x",)), True, [IMAGE_ID, "x"]),
    ],
)
def test_the_program_comes_from_the_shell_the_task_or_the_image(
    tmp_path: Path, command: CommandInfo, is_docker: bool, end: list[str]
) -> None:
    found = words(tmp_path, ImageInfo("alpine", is_docker=is_docker), command)
    assert found[-len(end) :] == end


def test_limits_and_capabilities_are_those_it_asks_for(tmp_path: Path) -> None:
    found = words(
        tmp_path, rlimits=(Rlimit("NOFILE", 5, 6), Rlimit("CORE")), capabilities=("CHOWN",)
    )
    assert {"--ulimit=nofile=5:6", "--ulimit=core=-1:-1", "--cap-drop=all", "--cap-add=CHOWN"} <= {
        *found
    }
    assert len([word for word in found if word.startswith("--ulimit=nofile")]) == 1
    with pytest.raises(CannotStart, match="no longer has an rlimit LOCKS"):
        words(tmp_path, rlimits=(Rlimit("LOCKS"),))


def test_the_shared_directory_of_a_group_is_mounted(tmp_path: Path) -> None:
    found = words(tmp_path, shared=Path("/srv/shared"))
    assert "--mount=type=bind,src=/srv/shared,dst=/srv/shared" in found


def test_persistent_volumes_are_mounted(tmp_path: Path) -> None:
    (tmp_path / "in").mkdir()
    (tmp_path / "in/data").symlink_to("/srv/volumes/roles/db/files")
    volume = create_volume("db", "files", "in/data", disk_mib=64)
    found = words(tmp_path, resources=task_info(KEY).resources + volume.resources)
    place = "/srv/volumes/roles/db/files"
    assert f"--mount=type=bind,src={place},dst={place}" in found


def test_volumes_are_in_the_sandbox_or_below_an_allowed_directory(tmp_path: Path) -> None:
    sandbox, allowed = tmp_path / "box", tmp_path / "allowed"
    for directory in (sandbox, allowed / "data"):
        directory.mkdir(parents=True)
    (allowed / "out").symlink_to("/etc")
    rules = PodmanRules(volume_roots=(str(allowed),))
    image = ImageInfo(
        "alpine",
        network=Network.NONE,
        volumes=(Volume("/data", str(allowed / "data"), read_only=True), Volume("c", "in/here")),
    )
    found = words(sandbox, image, rules=rules)
    assert "--network=none" in found
    targets = {word.partition(",dst=")[2] for word in found}
    assert {"/data,ro", "/mnt/mesos/sandbox/c"} <= targets
    assert (sandbox / "in/here").is_dir()
    for path, fault in (
        ("/etc", "not below an allowed directory"),
        (str(allowed / "out"), "not below an allowed directory"),
        (f"{allowed}-too", "not below an allowed directory"),
        (str(allowed / "nothing"), "does not exist on this machine"),
    ):
        with pytest.raises(CannotStart, match=fault):
            words(sandbox, ImageInfo("alpine", volumes=(Volume("/v", path),)), rules=rules)
    with pytest.raises(CannotStart, match=r"\(none\); see the agent's --volume-host-roots"):
        words(sandbox, image)


def test_a_downloaded_file_is_mounted(tmp_path: Path) -> None:
    image = ImageInfo("alpine", volumes=(Volume("/etc/app.conf", "app.conf", read_only=True),))
    task = replace(task_info(KEY), container=ContainerInfo(image=image))
    volumes = locate_volumes(StartProcess(AGENT, KEY, 7, task, ""), "c", tmp_path, PodmanRules())
    (tmp_path / "app.conf").write_text("downloaded")
    create_in_sandbox(volumes)
    assert (tmp_path / "app.conf").read_text() == "downloaded"


def test_only_allowed_devices_can_be_used(tmp_path: Path) -> None:
    image = ImageInfo("alpine", devices=("/dev/nvidia0",))
    assert "--device=/dev/nvidia0" in words(
        tmp_path, image, rules=PodmanRules(devices=("/dev/nvidia0",))
    )
    with pytest.raises(CannotStart, match="not allowed on this agent, only none"):
        words(tmp_path, image)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may run tasks as others")
@pytest.mark.parametrize(("user", "added"), [("root", ["--cap-add=SYS_ADMIN"]), ("nobody", [])])
def test_only_root_gets_the_capabilities_of_the_task(
    tmp_path: Path, user: str, added: list[str]
) -> None:
    found = words(tmp_path, command=replace(SHELL, user=user), capabilities=("SYS_ADMIN",))
    assert "--cap-drop=all" in found
    assert [word for word in found if word.startswith("--cap-add")] == added


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may run tasks as others")
def test_the_user_must_exist_on_the_machine(tmp_path: Path) -> None:
    assert "--user=0:0" in words(tmp_path, command=replace(SHELL, user="root"))
    assert any(
        w.startswith("--user=") for w in words(tmp_path, command=replace(SHELL, user="nobody"))
    )
    with pytest.raises(CannotStart, match="does not exist on this machine"):
        words(tmp_path, command=replace(SHELL, user="no-such-user"))


@pytest.mark.parametrize("path", ["link", "link/new", "./link//new"])
def test_a_link_in_the_sandbox_leads_to_no_volume(tmp_path: Path, path: str) -> None:
    """Otherwise a task could mount any directory of the machine."""
    (tmp_path / "box").mkdir()
    (tmp_path / "other").mkdir()
    (tmp_path / "box" / "link").symlink_to(tmp_path / "other")
    with pytest.raises(CannotStart, match="passes through a link"):
        words(tmp_path / "box", ImageInfo("alpine", volumes=(Volume("/v", path),)))
    assert not list((tmp_path / "other").iterdir())
    words(tmp_path / "box", ImageInfo("alpine", volumes=(Volume("/v", "./a//b/"),)))


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can run tasks as others")
def test_the_root_of_an_image_is_no_root_on_the_machine(tmp_path: Path) -> None:
    rules = PodmanRules(image_uids=range(900_000, 1_900_000))
    found = words(tmp_path, rules=rules, user="965536")
    assert {"--uidmap=0:965536:65536", "--gidmap=0:965536:65536"} < set(found)
    assert not [word for word in found if word.startswith("--user=")], "the image chooses it"
    assert "--user=200001:200001" in words(tmp_path, rules=rules, user="200001")


@pytest.mark.parametrize(
    ("parameter", "allowed", "word"),
    [
        (("shm-size", "64m"), "shm-size", "--shm-size=64m"),
        (("group-add", "audio"), "group-add=audio", "--group-add=audio"),
        (("volume", "models:/models:ro"), "volume=models", "--volume=models:/models:ro"),
        (("group-add", "root"), "group-add=audio", None),
        (("volume", "other:/models"), "volume=models", None),
        (("privileged", "true"), "shm-size", None),
    ],
)
def test_parameters_have_to_be_allowed(
    tmp_path: Path, parameter: tuple[str, str], allowed: str, word: str | None
) -> None:
    image, rules = ImageInfo("alpine", parameters=(parameter,)), PodmanRules(parameters=(allowed,))
    if word is not None:
        assert word in words(tmp_path, image, rules=rules)
        return
    with pytest.raises(CannotStart, match="see --podman-parameters"):
        words(tmp_path, image, rules=rules)


def test_the_label_that_marathon_adds_is_always_allowed(tmp_path: Path) -> None:
    image = ImageInfo("alpine", parameters=(("label", "MESOS_TASK_ID=web.1"),))
    assert "--label=MESOS_TASK_ID=web.1" in words(tmp_path, image)
    with pytest.raises(CannotStart, match="see --podman-parameters"):
        words(tmp_path, ImageInfo("alpine", parameters=(("label", "other=1"),)))


def test_the_gpus_of_a_container_are_counted_from_0() -> None:
    command = CommandInfo("train", environment=gpu_variables(("2", "3")))
    task = replace(task_info(KEY), command=command)
    lines = env_file_of(StartProcess(AGENT, KEY, 7, task, "", gpus=("2", "3"))).splitlines()
    visible = {line for line in lines if "VISIBLE" in line}
    assert visible == {"CUDA_VISIBLE_DEVICES=0,1", "NVIDIA_VISIBLE_DEVICES=2,3"}
    assert "TRIMAST_GPUS=2,3" in lines


def test_a_container_gets_the_group_and_the_variables_of_amd_s_gpus(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    amd = MachineGpus(((226, 128), (226, 129)), is_amd=True, groups={"1": (992,)})
    monkeypatch.setattr("trimast.agent.runtime.podman.command.machine_gpus", lambda: amd)
    order = StartProcess(AGENT, KEY, 7, task_info(KEY), "", gpus=("1",))
    assert {"ROCR_VISIBLE_DEVICES=0", "HIP_VISIBLE_DEVICES=0"} <= {*env_file_of(order).split()}
    assert "--group-add=992" in words(tmp_path, gpus=("1",))
    assert "--group-add=992" not in words(tmp_path)
    mapped = User("70000", 70_000, 70_000, (70_000,))
    monkeypatch.setattr("trimast.agent.runtime.podman.command.user_of", lambda _order: mapped)
    (tmp_path / "other").mkdir()
    with pytest.raises(CannotStart, match=r"only the group 992.*mode 0666"):
        words(tmp_path / "other", gpus=("1",), rules=PodmanRules(image_uids=range(70_000, 80_000)))


def test_shared_memory_is_as_large_as_the_memory_limit_unless_it_is_configured(
    tmp_path: Path,
) -> None:
    def list_sizes(**arguments: Any) -> list[str]:
        return [word for word in words(tmp_path, **arguments) if word.startswith("--shm-size")]

    assert list_sizes(bounds=Bounds(102, mem_bytes=2**30)) == [f"--shm-size={2**30}b"]
    [unlimited] = list_sizes()
    assert int(unlimited.removeprefix("--shm-size=").removesuffix("b")) > 2**28
    assert list_sizes(rules=PodmanRules(run_args=("--ipc", "host"))) == []
    image = ImageInfo("alpine", parameters=(("shm-size", "1g"),))
    assert list_sizes(image=image, rules=PodmanRules(parameters=("shm-size",))) == ["--shm-size=1g"]


def test_with_selinux_only_directories_of_the_agent_are_labeled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(security_modules, "SELINUX_MODE", tmp_path)
    (tmp_path / "data").mkdir()
    volumes = (Volume(container_path="/host", host_path=str(tmp_path)),)
    rules = PodmanRules(volume_roots=(str(tmp_path),))
    found = words(tmp_path, ImageInfo("a", volumes=volumes), rules=rules, named_volume=tmp_path)
    assert [word.partition("dst=")[2] for word in found if word.startswith("--mount")] == [
        "/mnt/mesos/sandbox,relabel=shared",
        "/host",
        "/db,relabel=shared,U=true",
    ]


def test_only_an_empty_named_volume_is_given_to_the_user_of_the_image(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    assert "dst=/db,U=true " in " ".join(words(tmp_path, named_volume=tmp_path))
    (tmp_path / "data/PG_VERSION").touch()
    assert "dst=/db " in " ".join(words(tmp_path, named_volume=tmp_path))


@pytest.mark.parametrize("network", [Network.BRIDGE, Network.HOST])
def test_low_ports_are_open_only_on_the_bridge(tmp_path: Path, network: Network) -> None:
    found = words(tmp_path, ImageInfo("alpine", network=network))
    is_open = "--sysctl=net.ipv4.ip_unprivileged_port_start=0" in found
    assert is_open is (network is Network.BRIDGE)
