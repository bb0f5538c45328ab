"""Tasks get the devices of their GPUs, and the numbers that these have for them."""

import os
import stat
from pathlib import Path

import pytest

from tests.harness.launcher.rig import launch_id
from trimast.agent.core.gpus import gpu_variables
from trimast.agent.launcher.cgroups.interface import Bounds
from trimast.agent.launcher.messages import StartTask
from trimast.agent.runtime.command_line import CannotStart
from trimast.agent.runtime.gpu_devices import MachineGpus, gpu_devices, machine_gpus

THREE = ((195, 2), (195, 0), (195, 1))


def start_with(variables: dict[str, str]) -> StartTask:
    user = (1000, 1000, (1000,))
    return StartTask(launch_id("t"), "true", (), variables, "/", "o", "e", user, bounds=Bounds(2))


def restricted(machine: MachineGpus, gpus: str, *, close: bool) -> tuple[list[int], dict[str, str]]:
    """Return the closed minor numbers, and the GPUs for CUDA, ROCR and HIP where they are set."""
    start = start_with(dict(gpu_variables(tuple(gpus))))
    start = machine.restrict(start, tuple(gpus), close=close)
    assert start.bounds is not None
    assert start.environment.get("TRIMAST_GPUS", "") == ",".join(gpus)
    visible = {
        name: start.environment[f"{name}_VISIBLE_DEVICES"]
        for name in ("CUDA", "ROCR", "HIP")
        if f"{name}_VISIBLE_DEVICES" in start.environment
    }
    return [minor for _, minor in start.bounds.closed_devices], visible


@pytest.mark.parametrize(
    ("gpus", "close", "result"),
    [
        ("12", True, ([2], {"CUDA": "0,1"})),
        ("", True, ([2, 0, 1], {})),
        ("012", True, ([], {"CUDA": "0,1,2"})),
        ("12", False, ([], {"CUDA": "1,2"})),
    ],
    ids=["some", "none", "all", "shared"],
)
def test_gpus_count_from_0_only_if_the_others_are_closed(
    gpus: str, close: bool, result: tuple[list[int], dict[str, str]]
) -> None:
    assert restricted(MachineGpus(THREE), gpus, close=close) == result


def test_with_amd_the_numbers_of_hip_and_cuda_are_among_those_of_rocm() -> None:
    amd = MachineGpus(THREE, is_amd=True)
    assert restricted(amd, "2", close=False) == ([], {"CUDA": "0", "ROCR": "2", "HIP": "0"})
    assert restricted(amd, "2", close=True) == ([2, 0], {"CUDA": "0", "ROCR": "0", "HIP": "0"})


def test_gpus_that_are_hidden_from_cuda_are_hidden_from_rocm() -> None:
    start = start_with({"CUDA_VISIBLE_DEVICES": ""})
    hidden = MachineGpus(THREE, is_amd=True).restrict(start, (), close=False).environment
    assert hidden == {f"{name}_VISIBLE_DEVICES": "" for name in ("CUDA", "ROCR", "HIP")}


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can create devices")
def test_a_task_gets_only_the_groups_that_its_gpus_need(tmp_path: Path) -> None:
    (tmp_path / "dev/dri").mkdir(parents=True)
    for name, mode, group in (
        ("kfd", 0o660, 992),
        ("dri/renderD128", 0o660, 993),
        ("dri/renderD129", 0o666, 994),
        ("dri/renderD130", 0o660, 0),
    ):
        path = tmp_path / "dev" / name
        os.mknod(path, stat.S_IFCHR, os.makedev(1, 5))
        os.chown(path, 0, group)
        path.chmod(mode)
    machine = machine_gpus(tmp_path)
    users = [machine.restrict(start_with({}), gpus, close=True).user for gpus in ("0", "12", "")]
    assert users == [(1000, 1000, groups) for groups in ((1000, 992, 993), (1000, 992), (1000,))]


def test_only_real_devices_can_be_closed(tmp_path: Path) -> None:
    (tmp_path / "dev/dri").mkdir(parents=True)
    (tmp_path / "dev/kfd").touch()
    (tmp_path / "dev/dri/renderD128").symlink_to("/dev/zero")
    assert machine_gpus(tmp_path) == MachineGpus(((1, 5),), is_amd=True)
    (tmp_path / "dev/nvidia0").touch()
    assert machine_gpus(tmp_path) == MachineGpus()


def test_without_gpus_there_are_no_devices(tmp_path: Path) -> None:
    assert gpu_devices((), tmp_path) == []


def test_devices_have_the_names_of_nvidia_s_tools_if_these_know_them(tmp_path: Path) -> None:
    for name in ("dev/nvidia2", "dev/nvidia3", "dev/nvidiactl"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    with pytest.raises(CannotStart, match=r"would lack libcuda.*nvidia-ctk cdi generate"):
        gpu_devices(["1"], tmp_path)
    assert gpu_devices(["1"], tmp_path, has_driver=True) == ["/dev/nvidia3", "/dev/nvidiactl"]
    (tmp_path / "etc/containers/oci/hooks.d").mkdir(parents=True)
    (tmp_path / "etc/containers/oci/hooks.d/oci-nvidia-hook.json").touch()
    assert gpu_devices(["1"], tmp_path) == ["/dev/nvidia3", "/dev/nvidiactl"]
    (tmp_path / "etc/cdi").mkdir(parents=True)
    (tmp_path / "etc/cdi/nvidia.yaml").touch()
    assert gpu_devices(["1", "3"], tmp_path) == ["nvidia.com/gpu=1", "nvidia.com/gpu=3"]


def test_amd_s_gpus_are_rendering_devices(tmp_path: Path) -> None:
    (tmp_path / "dev/dri").mkdir(parents=True)
    for name in ("kfd", "dri/renderD128", "dri/renderD129"):
        (tmp_path / "dev" / name).touch()
    assert gpu_devices(["1"], tmp_path) == ["/dev/dri/renderD129", "/dev/kfd"]
