"""After a boot, the agent has the device files of GPUs created, or says what is missing."""

from pathlib import Path

import pytest

from tests.harness.agent.gpu_machines import pci_device
from trimast.agent.runtime import gpu_drivers
from trimast.agent.runtime.gpu_drivers import prepare_gpus

NVIDIA = ("0x10de", "0x030200")


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "dev").mkdir()
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    return tmp_path


def install(program: Path, script: str) -> None:
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)


def test_each_missing_file_is_created_or_named(root: Path) -> None:
    pci_device(root, *NVIDIA)
    assert "NVIDIA GPUs have no device files" in prepare_gpus(root)
    install(root / "nvidia-smi", ": > dev/nvidia0")
    assert "install nvidia-modprobe" in prepare_gpus(root)
    install(root / "nvidia-modprobe", 'echo "$@" >> dev/nvidia-uvm')
    assert [prepare_gpus(root), prepare_gpus(root)] == ["", ""]
    calls = (root / "dev/nvidia-uvm").read_text()
    assert calls == "--unified-memory --create-nvidia-device-file=0\n"


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.filterwarnings("ignore:subprocess .* is still running")
def test_a_driver_that_hangs_does_not_stop_the_agent(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gpu_drivers, "LOAD_TIMEOUT_S", 0.05)
    pci_device(root, *NVIDIA)
    install(root / "nvidia-smi", "exec /bin/sleep 3600")
    assert "make nvidia-smi work" in prepare_gpus(root)


def test_an_accelerator_of_amd_needs_its_driver(root: Path) -> None:
    pci_device(root, "0x1002", "0x120000")
    assert "load the module amdgpu" in prepare_gpus(root)


@pytest.mark.parametrize(
    "device",
    [(*NVIDIA, "vfio-pci"), ("0x10de", "0x040300"), ("0x1002", "0x030000")],
    ids=["passed through", "audio", "integrated graphics"],
)
def test_other_devices_are_no_problem(root: Path, device: tuple[str, ...]) -> None:
    pci_device(root, *device)
    assert prepare_gpus(root) == ""
