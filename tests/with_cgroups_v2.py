"""`python -m tests.with_cgroups_v2 [ARGUMENT ...]`: runs tests in a machine with cgroups v2.

Most machines of users have v2, but on one with v1 the tests only meet an imitation of it. The
virtual machine has Debian's kernel, and sees the files of this machine without changing them. It is
emulated, so it needs no privileges, and is slow. The arguments are for pytest.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

ROOT: Final = Path(__file__).parent.parent
KERNEL: Final = Path(sys.prefix, "kernel")
TESTS: Final = (
    "tests/agent/launcher",
    "tests/with_quotas.py",
    "--tier=rest",
    "-m",
    "not cgroups_v1",
)
MODULES: Final = (
    "virtio_pci",
    "9pnet_virtio",
    "9p",
    "overlay",
    "loop",
    "crc32c_generic",
    "ext4",
    "quota_v2",
    "xfs",
)
QEMU: Final = "qemu-system-x86_64"
_RESULT: Final = "exit code of the tests:"
_INIT: Final = """#!/bin/busybox sh
/bin/busybox mkdir -p /host /changes /root /proc
/bin/busybox mount -t proc proc /proc
for module in /modules/*; do insmod $module; done
mount -t 9p -o ro,cache=loose,msize=512000 host /host
mount -t tmpfs changes /changes
mkdir /changes/files /changes/work
mount -t overlay -o lowerdir=/host,upperdir=/changes/files,workdir=/changes/work root /root
mount -t proc proc /root/proc
mount -t sysfs sys /root/sys
mount -t cgroup2 cgroup /root/sys/fs/cgroup
mount -t devtmpfs dev /root/dev
mkdir /root/dev/pts /root/dev/shm
mount -t devpts pts /root/dev/pts
mount -t tmpfs shm /root/dev/shm
ln -s /proc/self/fd /root/dev/fd
ln -s fd/0 /root/dev/stdin
ln -s fd/1 /root/dev/stdout
ln -s fd/2 /root/dev/stderr
ip link set lo up
exec switch_root /root /bin/sh -c {script}
"""


def main(arguments: Sequence[str]) -> int:
    if missing := [name for name in (QEMU, "busybox", "apt-get") if not shutil.which(name)]:
        print(f"SKIPPED: {', '.join(missing)} missing; see `make test-cgroups-v2`")
        return 0
    if not KERNEL.exists():
        _download_kernel()
    options = ["-q", "--color=no", "--timeout=600"]  # The usual limit assumes a real processor.
    pytest = shlex.join([sys.executable, "-m", "pytest", *options, *(arguments or TESTS)])
    # With a shell in between, the first process reaps orphans.
    script = (
        f"export PATH={shlex.quote(os.environ['PATH'])}; cd {shlex.quote(str(ROOT))}; "
        f"{pytest} </dev/null; echo {_RESULT} $?; busybox poweroff -f"
    )
    with TemporaryDirectory(prefix="trimast-machine-") as directory:
        return _boot(_initramfs(Path(directory), script))


def _download_kernel() -> None:
    about = _output("apt-cache", "depends", "linux-image-amd64")
    [package] = re.findall(r"Depends: (\S+)", about)
    with TemporaryDirectory(dir=KERNEL.parent) as directory:
        _output("apt-get", "download", package, directory=directory)
        _output("dpkg", "--extract", *Path(directory).glob("*.deb"), "files", directory=directory)
        Path(directory, "files").rename(KERNEL)


def _initramfs(directory: Path, script: str) -> Path:
    """The first file system of the machine. It mounts ours, and runs the script there."""
    files = directory / "files"
    for name in ("bin", "modules"):
        (files / name).mkdir(parents=True)
    shutil.copy(shutil.which("busybox") or "", files / "bin")
    for place, module in enumerate(_with_dependencies(MODULES)):
        shutil.copy(module, files / "modules" / f"{place:02}-{module.name}")
    (files / "init").write_text(_INIT.format(script=shlex.quote(script)), encoding="utf-8")
    (files / "init").chmod(0o755)
    _output("sh", "-c", "find . | busybox cpio -o -H newc > ../initramfs", directory=files)
    return directory / "initramfs"


def _with_dependencies(names: Sequence[str]) -> list[Path]:
    """The files of these modules of the kernel, each after those that it needs."""
    found: list[Path] = []
    for name in names:
        [module] = KERNEL.rglob(f"{name}.ko")
        [needed] = re.findall(rb"\0depends=([^\0]*)", module.read_bytes())
        found += [*_with_dependencies(needed.decode().replace(",", " ").split()), module]
    return list(dict.fromkeys(found))


def _boot(initramfs: Path) -> int:
    """Prints what the machine prints. Returns the exit code of the tests."""
    [image] = KERNEL.glob("boot/vmlinuz-*")
    files = "local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap"
    command = [
        *(QEMU, "-accel", "tcg", "-cpu", "max", "-smp", "2", "-m", "3G", "-nic", "none"),
        *("-display", "none", "-serial", "stdio", "-no-reboot", "-virtfs", files),
        *("-kernel", str(image), "-initrd", str(initramfs)),
        *("-append", "console=ttyS0 loglevel=1 panic=-1"),
    ]
    exit_code = 1
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, errors="replace"
    ) as machine:
        for line in machine.stdout or ():
            if line.startswith(_RESULT):
                exit_code = int(line.removeprefix(_RESULT))
            else:
                print(line, end="", flush=True)
    return exit_code


def _output(*command: str | Path, directory: str | Path | None = None) -> str:
    return subprocess.check_output(command, cwd=directory, text=True)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
