"""GPUs are found by the files of their devices."""

from pathlib import Path

import pytest

from trimast.process.gpus import amd_gpus, detect_gpus, gpu_files


@pytest.mark.parametrize(
    ("files", "gpus"),
    [
        (["nvidia10", "nvidia2", "nvidia0", "nvidiactl", "nvidia-uvm"], ("0", "1", "2")),
        (["kfd", "dri/renderD128", "dri/renderD129", "dri/card0"], ("0", "1")),
        (["dri/renderD128", "dri/card0"], ()),
    ],
    ids=["NVIDIA", "AMD", "neither"],
)
def test_gpus_have_their_numbers(tmp_path: Path, files: list[str], gpus: tuple[str, ...]) -> None:
    (tmp_path / "dri").mkdir()
    for name in files:
        (tmp_path / name).touch()
    assert detect_gpus(tmp_path) == gpus


def test_gpus_of_nvidia_are_counted_along_the_bus_without_those_that_have_no_file(
    tmp_path: Path,
) -> None:
    devices = tmp_path / "dev"
    devices.mkdir()
    for minor in (0, 2, 9, 10):
        (devices / f"nvidia{minor}").touch()
    for bus, minor in (("07", 2), ("0f", 3), ("47", 0)):
        about = tmp_path / f"proc/driver/nvidia/gpus/0000:{bus}:00.0/information"
        about.parent.mkdir(parents=True)
        about.write_text(f"Bus Location: \t 0000:{bus}:00.0\nDevice Minor: \t {minor}\n")
    assert gpu_files(devices) == [devices / f"nvidia{minor}" for minor in (2, 0, 9, 10)]


def test_graphics_of_other_makers_do_not_count_for_amd(tmp_path: Path) -> None:
    devices = tmp_path / "dev"
    (devices / "dri").mkdir(parents=True)
    (devices / "kfd").touch()
    for name, vendor in (("renderD128", "0x8086"), ("renderD129", "0x1002")):
        (devices / "dri" / name).touch()
        about = tmp_path / "sys/class/drm" / name / "device"
        about.mkdir(parents=True)
        (about / "vendor").write_text(f"{vendor}\n")
    assert (detect_gpus(devices), amd_gpus(devices)) == (("0",), [devices / "dri/renderD129"])


def test_unused_partitions_of_an_mi300_do_not_count(tmp_path: Path) -> None:
    devices = tmp_path / "dev"
    (devices / "dri").mkdir(parents=True)
    (devices / "kfd").touch()
    for minor in range(128, 192):
        (devices / f"dri/renderD{minor}").touch()
    used = [136, 128, *range(144, 192, 8)]
    for number, minor in enumerate([0, 0, 0, 0, *used]):  # The first nodes are processors.
        node = tmp_path / f"sys/class/kfd/kfd/topology/nodes/{number}"
        node.mkdir(parents=True)
        (node / "properties").write_text(f"domain 0\ndrm_render_minor {minor}\nhive_id 0\n")
    assert gpu_files(devices) == [devices / f"dri/renderD{minor}" for minor in used]
    (devices / "dri/renderD136").unlink()  # As in a container that has only some of the GPUs.
    assert len(detect_gpus(devices)) == 7
