"""Tasks on ext4 with user quotas. Some kernels lack them, so `with_cgroups_v2` runs this."""

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import pytest

from tests.harness.faults.loop_disk import loop_disk
from tests.harness.launcher.rig import Rig
from trimast.agent.disk.quotas import can_limit_growth, limit_growth
from trimast.agent.sandbox.contents import Size
from trimast.model.units import MIB

GREEDY: Final = 70_001
MODEST: Final = 70_002
FILL: Final = "head -c 8M /dev/zero > data"


@pytest.fixture
def disk() -> Iterator[Path]:
    with (
        TemporaryDirectory(dir="/var/lib") as directory,
        loop_disk(Path(directory), 64, "ext4-with-quotas") as mounted,
    ):
        yield mounted.path


@pytest.fixture
def rig(disk: Path) -> Iterator[Rig]:
    assert can_limit_growth(disk)
    limit_growth(disk, GREEDY, Size(4 * MIB, 20))
    with closing(Rig(disk)) as running:
        running.connect()
        yield running


def start(rig: Rig, name: str, uid: int, script: str) -> None:
    sandbox = rig.boxes / name
    sandbox.mkdir()
    os.chown(sandbox, uid, uid)
    rig.start(name, script, directory=str(sandbox), user=(uid, uid, ()))


@pytest.mark.parametrize("fill", [FILL, "fallocate -l 1G data", "seq 30 | xargs touch"])
def test_a_quota_refuses_only_the_writes_of_its_user(rig: Rig, fill: str) -> None:
    start(rig, "fills", GREEDY, fill)
    assert read_exit_code(rig) != 0
    start(rig, "other", MODEST, FILL)
    assert read_exit_code(rig) == 0


def read_exit_code(rig: Rig) -> object:
    while (report := rig.next())["phase"] != "ended":
        pass
    return report["exit_code"]
