"""Simulated machines with GPUs: a script in the place of nvidia-smi, and files as in /sys."""

import os
from pathlib import Path

import pytest


class NvidiaSmi:
    """A fake nvidia-smi that comes first in the PATH of this process and its new children."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self._path = directory / "bin" / "nvidia-smi"
        self._path.parent.mkdir()
        monkeypatch.setenv("PATH", f"{self._path.parent}:{os.environ['PATH']}")

    def runs(self, script: str) -> None:
        draft = self._path.with_suffix(".new")
        draft.write_text(f"#!/bin/sh\n{script}\n")
        draft.chmod(0o755)
        draft.replace(self._path)

    def lists(self, *rows: str, exit_code: int = 0) -> None:
        self.runs("\n".join(("cat <<END", *rows, "END", f"exit {exit_code}")))


def row(number: int, errors: str = "0", bus: int | None = None) -> str:
    return f"{number}, 00000000:{0x3A + (number if bus is None else bus):02X}:00.0, {errors}"


def amd_gpu(root: Path, number: int) -> Path:
    """Create the sysfs files of an AMD GPU, and return the file with its error counters."""
    device = root / f"sys/devices/pci0000:00/0000:0{number}:00.0"
    card = root / f"sys/class/drm/renderD{128 + number}"
    for directory in (device / "ras", card, root / "dev/dri"):
        directory.mkdir(parents=True, exist_ok=True)
    (card / "device").symlink_to(device)
    (root / "dev/kfd").touch()
    (root / "dev/dri" / card.name).touch()
    counters = device / "ras/umc_err_count"
    counters.write_text("ue: 0\nce: 12\n")
    return counters


def pci_device(root: Path, vendor: str, kind: str, driver: str = "nvidia") -> None:
    """Create the sysfs files of a device on the PCI bus."""
    device = root / "sys/bus/pci/devices/0000:3b:00.0"
    device.mkdir(parents=True)
    (device / "vendor").write_text(f"{vendor}\n")
    (device / "class").write_text(f"{kind}\n")
    (device / "driver").symlink_to(f"../../drivers/{driver}")
