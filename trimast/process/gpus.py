"""Finds the GPUs of this machine."""

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

_NVIDIA: Final = re.compile(r"nvidia(\d+)")
_MINOR: Final = re.compile(rb"^Device Minor:\s*(\d+)", re.M)
_AMD: Final = "0x1002"
"""The PCI vendor id of AMD."""
_RENDER_MINOR: Final = re.compile(rb"^drm_render_minor ([1-9]\d*)", re.M)


def detect_gpus(devices: Path = Path("/dev")) -> tuple[str, ...]:
    """Return the GPU indices, as `nvidia-smi` and ROCm number them."""
    return tuple(map(str, range(len(gpu_files(devices)))))


def gpu_files(devices: Path = Path("/dev")) -> list[Path]:
    """Return the device file of each GPU, ordered by index."""
    return _nvidia_gpus(devices) or amd_gpus(devices)


def _nvidia_gpus(devices: Path) -> list[Path]:
    """Return the device files of NVIDIA GPUs in PCI bus order.

    GPU 0 need not be /dev/nvidia0: NVIDIA's tools number the GPUs that they can open by PCI
    address, whereas the files are numbered in order of detection.
    """
    matches = (_NVIDIA.fullmatch(path.name) for path in devices.glob("nvidia*"))
    minors = sorted(int(match[1]) for match in matches if match is not None)
    on_bus: list[int] = []
    for about in sorted(devices.parent.glob("proc/driver/nvidia/gpus/*/information")):
        with suppress(OSError):
            on_bus += map(int, _MINOR.findall(about.read_bytes()))
    ordered = dict.fromkeys((*on_bus, *minors))
    return [devices / f"nvidia{minor}" for minor in ordered if minor in minors]


def amd_gpus(devices: Path) -> list[Path]:
    """Return the files of AMD GPUs in /dev/dri, by index. ROCm skips other vendors."""
    if not (devices / "kfd").exists():
        return []
    # The topology has the GPUs that ROCm uses, in its order. An MI300 also has a file for each
    # partition that it could have.
    nodes = list(devices.parent.glob("sys/class/kfd/kfd/topology/nodes/[0-9]*"))
    if not nodes:
        return [path for path in sorted((devices / "dri").glob("renderD*")) if _may_be_amd(path)]
    minors: list[int] = []
    for node in sorted(nodes, key=lambda node: int(node.name)):
        with suppress(OSError):  # The kernel denies this if the agent may not use the GPU.
            minors += map(int, _RENDER_MINOR.findall((node / "properties").read_bytes()))
    files = (devices / f"dri/renderD{minor}" for minor in dict.fromkeys(minors))
    return [path for path in files if path.exists()]


def _may_be_amd(device: Path) -> bool:
    vendor = device.parents[2] / "sys/class/drm" / device.name / "device/vendor"
    try:
        return vendor.read_text(encoding="ascii").strip() == _AMD
    except OSError:
        return True
