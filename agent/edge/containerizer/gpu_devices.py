"""Keeps each task to the devices of its GPUs. See docs/decisions/0042-the-kernel-closes-gpus.md."""

import dataclasses
import os
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from agent.launcher.cgroups.contract import Device
from agent.launcher.messages import StartTask
from trimast.edge.gpus import gpu_files

_CUDA: Final = "CUDA_VISIBLE_DEVICES"
_COUNTED_INSIDE: Final = (_CUDA, "ROCR_VISIBLE_DEVICES")
"""In these variables, only the GPUs that the task can open have numbers."""
_ROOT: Final = Path("/")
_CDI_FOLDERS: Final = ("etc/cdi", "var/run/cdi")
_CONTROL: Final = ("dev/nvidiactl", "dev/nvidia-uvm", "dev/kfd")
"""Devices that all GPUs of a maker share."""


@dataclass(frozen=True, slots=True)
class MachineGpus:
    """
    Attributes:
        devices: of each GPU, by its number. Empty if there are none, or only simulated ones.
    """

    devices: tuple[Device, ...] = ()
    is_amd: bool = False

    def has_files_of(self, gpus: Iterable[str]) -> bool:
        return all(int(gpu) < len(self.devices) for gpu in gpus)

    def restrict(self, start: StartTask, gpus: Collection[str], *, close: bool) -> StartTask:
        """The order for a task without an image.

        Args:
            gpus: its own.
            close: the kernel is to keep it from all others. Only if `has_files_of` these.
        """
        if not self.devices and not self.is_amd:
            return start  # As on most machines.
        own = set(map(int, gpus))
        others = tuple(device for number, device in enumerate(self.devices) if number not in own)
        inside = gpus_inside(gpus)
        if close and others and start.bounds is not None:
            bounds = dataclasses.replace(start.bounds, closed_devices=others)
            return replace(start, bounds=bounds, environment=start.environment | inside)
        if gpus and self.is_amd:
            # HIP reads both variables, and applies that of CUDA to what the other one has left.
            return replace(start, environment=start.environment | {_CUDA: inside[_CUDA]})
        return start


def machine_gpus(root: Path = _ROOT) -> MachineGpus:
    """
    Args:
        root: of the file system with the devices.
    """
    files = gpu_files(root / "dev")
    is_amd = any(path.parent.name == "dri" for path in files)
    if not all(path.is_char_device() for path in files):
        return MachineGpus((), is_amd)
    devices = (path.stat().st_rdev for path in files)
    return MachineGpus(tuple((os.major(device), os.minor(device)) for device in devices), is_amd)


def gpu_devices(gpus: Iterable[str], root: Path = _ROOT) -> list[str]:
    """For podman: CDI names if NVIDIA's tools have described the devices, since it then also mounts
    the libraries of the driver. Otherwise the files of the devices.

    Args:
        root: of the file system with the devices.
    """
    chosen = list(gpus)
    if not chosen:
        return []
    if any(any((root / folder).glob("nvidia*")) for folder in _CDI_FOLDERS):
        return [f"nvidia.com/gpu={gpu}" for gpu in chosen]
    files = gpu_files(root / "dev")
    own = [files[int(gpu)] for gpu in chosen if int(gpu) < len(files)]
    shared = [root / name for name in _CONTROL]
    return [f"/{path.relative_to(root)}" for path in (*own, *shared) if path.exists()]


def gpus_inside(gpus: Collection[str]) -> dict[str, str]:
    """Variables for a task that can open only its own GPUs: it counts them from 0."""
    numbers = ",".join(map(str, range(len(gpus))))
    return dict.fromkeys(_COUNTED_INSIDE, numbers) if gpus else {}
