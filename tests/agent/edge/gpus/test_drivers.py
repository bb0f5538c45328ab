"""Addresses and errors of GPUs are read from the drivers of NVIDIA and AMD."""

import asyncio
from pathlib import Path

import pytest

from agent.edge.gpus.drivers import Device, DriverFailed, query_devices
from tests.agent.edge.gpus.machines import NvidiaSmi, amd_gpu, row


def test_nvidia_smi_names_addresses_and_errors(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lost = "Unable to determine the device handle for GPU0000:3E:00.0: Unknown Error"
    rows = (row(0), row(1, "[N/A]"), row(2, "3"), row(3, "[GPU requires reset]"), lost)
    NvidiaSmi(tmp_path, monkeypatch).lists(*rows, exit_code=15)
    assert asyncio.run(query_devices(tmp_path)) == {
        "0": Device("0000:3a:00.0"),
        "1": Device("0000:3b:00.0"),
        "2": Device("0000:3c:00.0", "its memory has uncorrected errors"),
        "3": Device("0000:3d:00.0", "nvidia-smi says [GPU requires reset]"),
    }


@pytest.mark.parametrize(
    ("line", "address"),
    [("0, [N/A], [N/A]", ""), (row(0, "[Insufficient Permissions]"), "0000:3a:00.0")],
    ids=["not on a PCI bus", "counters are closed"],
)
def test_a_gpu_works_even_if_nvidia_smi_cannot_say_all_about_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str, address: str
) -> None:
    NvidiaSmi(tmp_path, monkeypatch).lists(line)
    assert asyncio.run(query_devices(tmp_path)) == {"0": Device(address)}


def test_a_driver_that_fails_is_quoted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    NvidiaSmi(tmp_path, monkeypatch).lists("Failed to initialize NVML", "more", exit_code=18)
    with pytest.raises(DriverFailed, match=r"^nvidia-smi lists no GPU: Failed to initialize NVML$"):
        asyncio.run(query_devices(tmp_path))


def test_only_uncorrected_errors_of_amd_count(tmp_path: Path) -> None:
    amd_gpu(tmp_path, 0)
    amd_gpu(tmp_path, 1).write_text("ue: 2\nce: 0\n")
    assert asyncio.run(query_devices(tmp_path)) == {
        "0": Device("0000:00:00.0"),
        "1": Device("0000:01:00.0", "it has uncorrected errors"),
    }
