"""Parsing the mount table."""

import os
from pathlib import Path

import pytest

from trimast.process.mounts import Mount, list_shared_mounts, parse_mounts, read_mounts


def test_optional_fields_escapes_and_an_empty_source_are_understood() -> None:
    line = "34 33 0:28 / /mnt/a\\040-\\040b rw shared:9 master:1 - tmpfs  rw,mode=711\n"
    expected = Mount(os.makedev(0, 28), "/mnt/a - b", "tmpfs", ["rw", "mode=711"])
    assert parse_mounts(line) == [expected]


def test_the_device_is_that_of_the_files() -> None:
    device = os.stat("/proc/self").st_dev
    assert {each.kind for each in read_mounts() if each.device == device} == {"proc"}


@pytest.mark.parametrize(
    ("mounts", "is_shared"),
    [
        (["/home rw - nfs4 host:/ rw"], True),
        (["/data rw - fuse.sshfs host: rw"], True),
        (["/data rw - fuse s3 rw"], True),
        (["/net rw - autofs auto.net rw"], True),
        (["/nas rw - autofs systemd-1 rw"], True),
        (["/usb rw - autofs systemd-1 rw"], False),
        (["/net rw - autofs systemd-1 rw", "/net rw - ext4 /dev/sdb rw"], False),
        (["/home ro,relatime - nfs4 host:/ rw"], False),
        (["/home rw - nfs4 host:/ ro"], False),
        (["/ rw - overlay overlay rw", "/data rw - ext4 /dev/sdb rw"], False),
        (["/ rw - fuse.fuse-overlayfs x rw", "/var/lib/lxcfs rw - fuse.lxcfs x rw"], False),
        (["/proc/sys/fs/binfmt_misc rw - autofs x rw", "/efi rw - autofs x rw"], False),
        (["/run/user/1/doc rw - fuse.portal x rw", "/sys/fs/fuse rw - fusectl x rw"], False),
    ],
)
def test_only_a_writable_network_mount_is_shared(
    tmp_path: Path, mounts: list[str], is_shared: bool
) -> None:
    fstab = tmp_path / "fstab"
    fstab.write_text("# x /nas ext4 rw\nhost:/ /nas/ nfs noauto\n/dev/sdc /usb ext4 noauto 0 0\n")
    parsed = parse_mounts("".join(f"2 1 0:28 / {line}\n" for line in mounts))
    assert bool(list_shared_mounts(parsed, str(fstab))) is is_shared
