"""Parsing the mount table."""

import os

from trimast.process.mounts import Mount, parse_mounts, read_mounts


def test_optional_fields_escapes_and_an_empty_source_are_understood() -> None:
    line = "34 33 0:28 / /mnt/a\\040-\\040b rw shared:9 master:1 - tmpfs  rw,mode=711\n"
    expected = Mount(os.makedev(0, 28), "/mnt/a - b", "tmpfs", ["rw", "mode=711"])
    assert parse_mounts(line) == [expected]


def test_the_device_is_that_of_the_files() -> None:
    device = os.stat("/proc/self").st_dev
    assert {each.kind for each in read_mounts() if each.device == device} == {"proc"}
