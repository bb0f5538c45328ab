"""Tasks get the devices of their GPUs, and the numbers that these have for them."""

from pathlib import Path

import pytest

from tests.harness.launcher.rig import launch_id
from trimast.agent.core.gpus import gpu_variables
from trimast.agent.launcher.cgroups.interface import Bounds
from trimast.agent.launcher.messages import StartTask
from trimast.agent.runtime.gpu_devices import MachineGpus, gpu_devices, machine_gpus

THREE = ((195, 2), (195, 0), (195, 1))


def restricted(machine: MachineGpus, gpus: str, *, close: bool) -> tuple[list[int], str, str]:
    """The closed minor numbers, and the GPUs for ROCm and for CUDA."""
    variables = dict(gpu_variables(tuple(gpus)))
    start = StartTask(launch_id("t"), "true", (), variables, "/", "o", "e", None, bounds=Bounds(2))
    start = machine.restrict(start, tuple(gpus), close=close)
    assert start.bounds is not None
    assert start.environment.get("TRIMAST_GPUS", "") == ",".join(gpus)
    rocm, cuda = (start.environment.get(f"{name}_VISIBLE_DEVICES", "") for name in ("ROCR", "CUDA"))
    return [minor for _, minor in start.bounds.closed_devices], rocm, cuda


@pytest.mark.parametrize(
    ("gpus", "close", "result"),
    [
        ("12", True, ([2], "0,1", "0,1")),
        ("", True, ([2, 0, 1], "", "")),
        ("012", True, ([], "0,1,2", "0,1,2")),
        ("12", False, ([], "1,2", "1,2")),
    ],
    ids=["some", "none", "all", "shared"],
)
def test_gpus_count_from_0_only_if_the_others_are_closed(
    gpus: str, close: bool, result: tuple[list[int], str, str]
) -> None:
    assert restricted(MachineGpus(THREE), gpus, close=close) == result


def test_with_amd_the_numbers_of_cuda_are_among_those_of_rocm() -> None:
    assert restricted(MachineGpus(THREE, is_amd=True), "2", close=False) == ([], "2", "0")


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
    assert gpu_devices(["1"], tmp_path) == ["/dev/nvidia3", "/dev/nvidiactl"]
    (tmp_path / "etc/cdi").mkdir(parents=True)
    (tmp_path / "etc/cdi/nvidia.yaml").touch()
    assert gpu_devices(["1", "3"], tmp_path) == ["nvidia.com/gpu=1", "nvidia.com/gpu=3"]


def test_amd_s_gpus_are_rendering_devices(tmp_path: Path) -> None:
    (tmp_path / "dev/dri").mkdir(parents=True)
    for name in ("kfd", "dri/renderD128", "dri/renderD129"):
        (tmp_path / "dev" / name).touch()
    assert gpu_devices(["1"], tmp_path) == ["/dev/dri/renderD129", "/dev/kfd"]
