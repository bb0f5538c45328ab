"""Makes the GPUs of a machine usable after a boot, or says why they are not."""

import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog

from trimast.process.gpus import amd_gpus, gpu_files

log = structlog.get_logger()

LOAD_TIMEOUT_S: Final = 30.0
_NVIDIA: Final = ("0x10de", ("0x03",))
"""A PCI vendor, and the beginnings of the PCI classes of its GPUs."""
_AMD: Final = ("0x1002", ("0x0380", "0x1200"))
"""Only accelerators count, since many processors of AMD contain a display adapter."""
_REMEDY: Final = "and restart the agent; or give the agent --gpus none"


def prepare_gpus(root: Path = Path("/")) -> str:
    """Create missing device files, and return the problem that remains, or "". This blocks.

    CUDA loads its modules at its first use, with a setuid program that tasks cannot run.

    Args:
        root: The root of the file system that contains /dev and /sys.
    """
    devices = root / "dev"
    on_bus = _count_pci_devices(root, *_NVIDIA)
    if not on_bus:
        if _count_pci_devices(root, *_AMD) and not amd_gpus(devices):
            return f"its AMD GPUs have no device files; load the module amdgpu, {_REMEDY}"
        return ""
    if len(list(devices.glob("nvidia[0-9]*"))) < on_bus:
        _run("nvidia-smi", "--list-gpus")
    if not (devices / "nvidia-uvm").exists():
        _run("nvidia-modprobe", "--unified-memory", "--create-nvidia-device-file=0")
    if not gpu_files(devices):
        return f"its NVIDIA GPUs have no device files; make nvidia-smi work, {_REMEDY}"
    if any(devices.glob("nvidia[0-9]*")) and not (devices / "nvidia-uvm").exists():
        return f"CUDA lacks /dev/nvidia-uvm; install nvidia-modprobe, {_REMEDY}"
    return ""


def _count_pci_devices(root: Path, vendor: str, classes: tuple[str, ...]) -> int:
    count = 0
    for device in root.glob("sys/bus/pci/devices/*"):
        if (device / "driver").resolve().name == "vfio-pci":
            continue  # It belongs to a virtual machine.
        with suppress(OSError):
            is_of_vendor = (device / "vendor").read_text(encoding="ascii").strip() == vendor
            if is_of_vendor and (device / "class").read_text(encoding="ascii").startswith(classes):
                count += 1
    return count


def _run(*command: str) -> None:
    try:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
    except OSError as error:
        log.warning("gpu_driver_not_loaded", program=command[0], error=error.strerror)
        return
    try:
        process.wait(LOAD_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        # Unlike `subprocess.run`, do not wait: a process that hangs in a driver survives this.
        process.kill()
        log.warning("gpu_driver_not_loaded", program=command[0], error="it is unresponsive")
