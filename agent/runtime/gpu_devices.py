"""Restricts each task to its own GPUs. See docs/decisions/0042-the-kernel-closes-gpus.md."""

import os
import stat
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from trimast.agent.launcher.cgroups.interface import Device
from trimast.agent.launcher.messages import StartTask
from trimast.agent.runtime.command_line import CannotStart
from trimast.process.gpus import gpu_files

_CUDA: Final = "CUDA_VISIBLE_DEVICES"
_ROCR: Final = "ROCR_VISIBLE_DEVICES"
_HIP: Final = "HIP_VISIBLE_DEVICES"
_ROOT: Final = Path("/")
_CDI_FILES: Final = ("etc/cdi/nvidia*", "var/run/cdi/nvidia*")
_HOOK_FILES: Final = (
    "etc/containers/oci/hooks.d/*nvidia*",
    "usr/share/containers/oci/hooks.d/*nvidia*",
)
"""Older releases of NVIDIA's toolkit mount the driver with such a hook."""
_CONTROL_DEVICES: Final = ("dev/nvidiactl", "dev/nvidia-uvm", "dev/kfd")
"""The devices that all GPUs of a vendor share."""


class MachineGpus(Struct, frozen=True):
    """The GPU devices of this machine.

    Attributes:
        devices: The device of each GPU, by index. Empty if there are no GPUs, or only simulated
            ones.
        groups: The Unix groups without which a GPU cannot be opened, by index.
    """

    devices: tuple[Device, ...] = ()
    is_amd: bool = False
    groups: Mapping[str, tuple[int, ...]] = {}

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
        if gpus and start.user is not None:
            uid, gid, groups = start.user
            groups = tuple(dict.fromkeys((*groups, *self.list_groups(gpus))))
            start = replace(start, user=(uid, gid, groups))
        variables = {}
        if close and others and start.bounds is not None:
            start = replace(start, bounds=replace(start.bounds, closed_devices=others))
            variables = self.visible_variables(gpus)
        elif self.is_amd and gpus:
            # HIP applies its own variable, or CUDA's, to the GPUs that ROCR's has selected.
            variables = self.visible_variables(gpus) | {_ROCR: ",".join(gpus)}
        if self.is_amd and not gpus and start.environment.get(_CUDA) == "":
            variables = {_ROCR: "", _HIP: ""}  # The core hides all GPUs from this task.
        return replace(start, environment=start.environment | variables)

    def visible_variables(self, gpus: Collection[str]) -> dict[str, str]:
        """Return the variables for a task that can open only its GPUs, and counts them from 0.

        Ray needs HIP's variable beside ROCR's, and verl refuses ROCR's on machines of NVIDIA.
        """
        if not gpus:
            return {}
        names = (_CUDA, _ROCR, _HIP) if self.is_amd else (_CUDA,)
        return dict.fromkeys(names, ",".join(map(str, range(len(gpus)))))

    def list_groups(self, gpus: Iterable[str]) -> list[int]:
        """Return the Unix groups that a task needs to open these GPUs."""
        return sorted({group for gpu in gpus for group in self.groups.get(gpu, ())})


def machine_gpus(root: Path = _ROOT) -> MachineGpus:
    """Detect the GPU devices of this machine.

    Args:
        root: The root of the file system that contains /dev.
    """
    files = gpu_files(root / "dev")
    is_amd = any(path.parent.name == "dri" for path in files)
    if not all(path.is_char_device() for path in files):
        return MachineGpus((), is_amd)
    numbers = (path.stat().st_rdev for path in files)
    devices = tuple((os.major(number), os.minor(number)) for number in numbers)
    shared = [root / name for name in _CONTROL_DEVICES]
    groups = {}
    for index, path in enumerate(files):
        if needed := tuple(_find_groups([path, *shared])):
            groups[str(index)] = needed
    return MachineGpus(devices, is_amd, groups)


def _find_groups(files: Iterable[Path]) -> Iterator[int]:
    """Yield the group of each file that others cannot write. No task gets the group of root."""
    for path in files:
        with suppress(OSError):
            info = path.stat()
            if info.st_gid != 0 and info.st_mode & stat.S_IWGRP and not info.st_mode & stat.S_IWOTH:
                yield info.st_gid


def gpu_devices(gpus: Iterable[str], root: Path = _ROOT, *, has_driver: bool = False) -> list[str]:
    """Return the devices to pass to podman for these GPUs. Raises CannotStart.

    These are CDI names if NVIDIA's tools have described the devices, since podman then also mounts
    the driver's libraries. Otherwise they are device files.

    Args:
        root: The root of the file system that contains /dev.
        has_driver: The agent's options for podman provide the libraries of NVIDIA's driver.
    """
    chosen = list(gpus)
    if not chosen:
        return []
    if _has_match(root, _CDI_FILES):
        return [f"nvidia.com/gpu={gpu}" for gpu in chosen]
    files = gpu_files(root / "dev")
    assigned = [files[int(gpu)] for gpu in chosen if int(gpu) < len(files)]
    is_nvidia = any(path.name.startswith("nvidia") for path in assigned)
    if is_nvidia and not has_driver and not _has_match(root, _HOOK_FILES):
        raise CannotStart(
            "its image would lack libcuda: install the NVIDIA Container Toolkit on this machine,"
            " and run: nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml"
        )
    shared = [root / name for name in _CONTROL_DEVICES]
    return [f"/{path.relative_to(root)}" for path in (*assigned, *shared) if path.exists()]


def _has_match(root: Path, patterns: Iterable[str]) -> bool:
    return any(any(root.glob(pattern)) for pattern in patterns)
