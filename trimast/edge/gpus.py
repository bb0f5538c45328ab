"""Finds the GPUs of this machine."""

import re
from pathlib import Path
from typing import Final

_NVIDIA: Final = re.compile(r"nvidia(\d+)")
_AMD: Final = "0x1002"
"""Its number as a vendor of PCI devices."""


def gpus_found(devices: Path = Path("/dev")) -> tuple[str, ...]:
    """Numbers of the GPUs, as CUDA and ROCm count them.

    NVIDIA's driver makes /dev/nvidia0 and so on. With AMD's, there is /dev/kfd, and a file
    /dev/dri/renderD128 and so on for each GPU.
    """
    matches = (_NVIDIA.fullmatch(path.name) for path in devices.glob("nvidia*"))
    numbers = sorted(int(match[1]) for match in matches if match is not None)
    return tuple(map(str, numbers or range(len(amd_gpus(devices)))))


def amd_gpus(devices: Path) -> list[Path]:
    """Their files in /dev/dri, by number. ROCm does not count those of other makers."""
    if not (devices / "kfd").exists():
        return []
    return [path for path in sorted((devices / "dri").glob("renderD*")) if _may_be_amd(path)]


def _may_be_amd(device: Path) -> bool:
    vendor = device.parents[2] / "sys/class/drm" / device.name / "device/vendor"
    try:
        return vendor.read_text(encoding="ascii").strip() == _AMD
    except OSError:
        return True
