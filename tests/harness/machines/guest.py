"""Turns a cached disk into that of a test machine, with a shell and the present source code."""

import shutil
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from deploy.release import PREFIX, PYTHON, ROOT
from tests.harness.machines.host import run

SHELL_PORT: Final = 23
_UNITS: Final = {
    # A root shell without authentication. Only the test bed's namespaces can reach it.
    "test-shell.socket": f"""
[Socket]
ListenStream=0.0.0.0:{SHELL_PORT}
Accept=yes
TriggerLimitBurst=0
""",
    "test-shell@.service": """
[Service]
Environment=HOME=/root USER=root
ExecStart=-/bin/bash
StandardInput=socket
LogLevelMax=warning
""",
    # The host configures the interfaces of a container.
    "test-network.service": """
[Unit]
ConditionVirtualization=!container
Before=network-online.target
[Service]
Type=oneshot
ExecStart=modprobe --all virtio_pci virtio_net
ExecStart=ip address add ${TEST_ADDRESS}/24 dev eth0
ExecStart=ip link set eth0 up
""",
}
_MASKED: Final = (
    *("getty.target", "serial-getty@.service", "modprobe@.service", "ldconfig.service"),
    *("e2scrub_reap.service", "timers.target", "docker-registry.service"),
)


def configure(root: Path) -> None:
    """Add the units of the test bed, and remove what Debian has copied from the host."""
    units = root / "etc/systemd/system"
    for name, text in _UNITS.items():
        (units / name).write_text(text)
    for name in ("test-shell.socket", "test-network.service"):
        (units / "multi-user.target.wants" / name).symlink_to(f"../{name}")
    for name in _MASKED:
        (units / name).symlink_to("/dev/null")
    for name in ("etc/hostname", "var/lib/dbus/machine-id"):
        (root / name).unlink(missing_ok=True)
    for name in ("etc/machine-id", "etc/resolv.conf"):
        (root / name).write_text("")
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")


def update_source(root: Path) -> None:
    """Replace the code and the units of the installed package by those of this checkout."""
    installed = PREFIX / f"lib/python{PYTHON}/site-packages/trimast"
    copied = run(
        *("rsync", "--recursive", "--copy-links", "--checksum", "--delete", "--chmod=a+rX"),
        *("--exclude=__pycache__", "--out-format=%o %n", f"{ROOT}/trimast/", f"{root}{installed}"),
    )
    modules = [
        installed / line.removeprefix("send ")
        for line in copied.splitlines()
        if line.startswith("send ") and line.endswith(".py")
    ]
    if modules:
        # Python never compares the package's compiled files with their source.
        run("chroot", root, PREFIX / "bin/python", "-m", "py_compile", *modules)
    for unit in ROOT.glob("deploy/systemd/*.service"):
        shutil.copy(unit, root / "usr/lib/systemd/system")


def repack(package: Path, root: Path, target: Path) -> None:
    """Write a copy of a Debian package that has the code and the units of an updated disk."""
    with TemporaryDirectory(dir=target.parent) as directory:
        files = Path(directory, "files")
        run("dpkg-deb", "--raw-extract", package, files)
        run("rsync", "--archive", "--delete", f"{root}{PREFIX}/", f"{files}{PREFIX}")
        units = "usr/lib/systemd/system"
        run("rsync", "--archive", "--existing", f"{root / units}/", files / units)
        (files / "DEBIAN/md5sums").unlink()
        run("dpkg-deb", "--build", "-Zzstd", "-z1", files, target)


def add_modules(root: Path, kernel: Path) -> None:
    [modules] = kernel.glob("lib/modules/*")
    shutil.copytree(modules, root / "usr/lib/modules" / modules.name)
    run("chroot", root, "depmod", modules.name)
