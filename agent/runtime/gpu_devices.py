"""Restricts each task to its own GPUs. See docs/decisions/0042-the-kernel-closes-gpus.md."""

import os
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from trimast.agent.launcher.cgroups.interface import Device
from trimast.agent.launcher.messages import StartTask
from trimast.process.gpus import gpu_files

_CUDA: Final = "CUDA_VISIBLE_DEVICES"
_RELATIVE_INDEX_VARIABLES: Final = (_CUDA, "ROCR_VISIBLE_DEVICES")
"""The variables whose indexes count only the GPUs that the task can open."""
_ROOT: Final = Path("/")
_CDI_DIRECTORIES: Final = ("etc/cdi", "var/run/cdi")
_CONTROL_DEVICES: Final = ("dev/nvidiactl", "dev/nvidia-uvm", "dev/kfd")
"""The devices that all GPUs of a vendor share."""


class MachineGpus(Struct, frozen=True):
    """The GPU devices of this machine.

    Attributes:
        devices: The device of each GPU, by index. Empty if there are no GPUs, or only simulated
            ones.
    """

    devices: tuple[Device, ...] = ()
    is_amd: bool = False

    def has_device_files(self, gpus: Iterable[str]) -> bool:
        return all(int(gpu) < len(self.devices) for gpu in gpus)

    def restrict(self, start: StartTask, gpus: Collection[str], *, close: bool) -> StartTask:
        """Return the start order of a task without an image, restricted to its GPUs.

        Args:
            gpus: The task's GPUs.
            close: Have the kernel deny access to all other GPUs. Requires `has_device_files(gpus)`.
        """
        if not self.devices and not self.is_amd:
            return start  # Most machines have no GPUs.
        assigned = set(map(int, gpus))
        others = tuple(
            device for number, device in enumerate(self.devices) if number not in assigned
        )
        inside = visible_gpu_variables(gpus)
        if close and others and start.bounds is not None:
            bounds = replace(start.bounds, closed_devices=others)
            return replace(start, bounds=bounds, environment=start.environment | inside)
        if gpus and self.is_amd:
            # HIP reads both variables, and applies CUDA's to the GPUs that ROCR's has selected.
            return replace(start, environment=start.environment | {_CUDA: inside[_CUDA]})
        return start


def machine_gpus(root: Path = _ROOT) -> MachineGpus:
    """Detect the GPU devices of this machine.

    Args:
        root: The root of the file system that contains /dev.
    """
    files = gpu_files(root / "dev")
    is_amd = any(path.parent.name == "dri" for path in files)
    if not all(path.is_char_device() for path in files):
        return MachineGpus((), is_amd)
    devices = (path.stat().st_rdev for path in files)
    return MachineGpus(tuple((os.major(device), os.minor(device)) for device in devices), is_amd)


def gpu_devices(gpus: Iterable[str], root: Path = _ROOT) -> list[str]:
    """Return the devices to pass to podman for these GPUs.

    These are CDI names if NVIDIA's tools have described the devices, since podman then also mounts
    the driver's libraries. Otherwise they are device files.

    Args:
        root: The root of the file system that contains /dev.
    """
    chosen = list(gpus)
    if not chosen:
        return []
    if any(any((root / directory).glob("nvidia*")) for directory in _CDI_DIRECTORIES):
        return [f"nvidia.com/gpu={gpu}" for gpu in chosen]
    files = gpu_files(root / "dev")
    assigned = [files[int(gpu)] for gpu in chosen if int(gpu) < len(files)]
    shared = [root / name for name in _CONTROL_DEVICES]
    return [f"/{path.relative_to(root)}" for path in (*assigned, *shared) if path.exists()]


def visible_gpu_variables(gpus: Collection[str]) -> dict[str, str]:
    """Return the variables for a task that can open only its own GPUs, and counts them from 0."""
    if not gpus:
        return {}
    numbers = ",".join(map(str, range(len(gpus))))
    return dict.fromkeys(_RELATIVE_INDEX_VARIABLES, numbers)
