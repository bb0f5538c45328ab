"""Reads what the drivers of NVIDIA and AMD say about their GPUs."""

import asyncio
import re
import shutil
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from trimast.edge.gpus import amd_gpus

_QUERY: Final = "--query-gpu=index,pci.bus_id,ecc.errors.uncorrected.volatile.total"
_ADDRESS: Final = r"(?:([0-9a-f]+):(\w\w:\w\w\.\w)|\[?N/A\]?|\[Not Supported\])"
"""A GPU that is part of the processor, as in a Jetson, has none."""
_ROW: Final = re.compile(rf"^(\d+), *{_ADDRESS}, *(.*)$", re.I | re.M | re.A)
_NO_COUNTER: Final = ("0", "N/A", "[N/A]", "[Not Supported]", "[Insufficient Permissions]")
"""No errors, or a GPU that does not count them, or does not tell us."""


class DriverFailed(Exception):
    """No GPU can be asked; the text says why."""


@dataclass(frozen=True, slots=True)
class Device:
    """
    Attributes:
        address: on the PCI bus, like 0000:3b:00.0; "" if it has none.
        fault: for people; "" if it works.
    """

    address: str
    fault: str = ""


async def devices_seen(root: Path) -> Mapping[str, Device] | None:
    """By their numbers. None if there is no driver to ask.

    Args:
        root: of the file system with /dev and /sys.

    Raises:
        DriverFailed.
    """
    if (root / "dev/kfd").exists() and not any((root / "dev").glob("nvidia[0-9]*")):
        return await asyncio.to_thread(_amd_devices, root)  # A driver that resets a GPU blocks.
    return await _nvidia_devices() if shutil.which("nvidia-smi") else None


def place_of(address: str, root: Path) -> tuple[str, ...]:
    """The NUMA node of a device, and the bridges on the way to it. Empty if unknown."""
    if not address:
        return ()
    try:
        device = (root / "sys/bus/pci/devices" / address).resolve(strict=True)
    except OSError:
        return ()
    try:
        node = (device / "numa_node").read_text(encoding="ascii").strip()
    except OSError:
        node = "-1"  # As the kernel says it on machines with a single one.
    return node, *device.parent.parts[len(root.resolve().parts) + 2 :]  # Below sys/devices.


async def _nvidia_devices() -> dict[str, Device]:
    """If a GPU is lost, nvidia-smi ends with an error, but may still list the others."""
    try:
        process = await asyncio.create_subprocess_exec(
            *("nvidia-smi", _QUERY, "--format=csv,noheader"),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
    except OSError as error:
        raise DriverFailed(f"nvidia-smi cannot be started: {error.strerror}") from error
    try:
        text = (await process.communicate())[0].decode(errors="replace").strip()
    except asyncio.CancelledError:
        with suppress(ProcessLookupError):
            process.kill()
        raise
    found = {
        number: Device(_address(domain, rest), _nvidia_fault(errors.strip()))
        for number, domain, rest, errors in _ROW.findall(text)
    }
    if not found:
        first_line = text.partition("\n")[0] or f"exit code {process.returncode}"
        raise DriverFailed(f"nvidia-smi lists no GPU: {first_line}")
    return found


def _address(domain: str, rest: str) -> str:
    return f"{int(domain, 16):04x}:{rest.lower()}" if domain else ""


def _nvidia_fault(errors: str) -> str:
    if errors in _NO_COUNTER:
        return ""
    # Without their number, so that further errors are no news.
    return "its memory has uncorrected errors" if errors.isdigit() else f"nvidia-smi says {errors}"


def _amd_devices(root: Path) -> dict[str, Device]:
    found: dict[str, Device] = {}
    for number, path in enumerate(amd_gpus(root / "dev")):
        device = (root / "sys/class/drm" / path.name / "device").resolve()
        has_errors = any(map(_has_errors, device.glob("ras/*_err_count")))
        found[str(number)] = Device(device.name, "it has uncorrected errors" if has_errors else "")
    return found


def _has_errors(counters: Path) -> bool:
    """The file has a line like `ue: 0`. Parts of the GPU that count nothing cannot be read."""
    try:
        return re.search(rb"^ue: *[1-9]", counters.read_bytes(), re.M) is not None
    except OSError:
        return False
