"""A launcher on ext4 with user quotas. Some kernels lack them, so `with_cgroups_v2` runs this."""

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import pytest

from tests.harness.faults.loop_disk import loop_disk
from tests.harness.launcher.rig import Rig, await_that
from trimast.agent.disk.kernel_quotas import can_limit_growth, limit_growth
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
        running.connect(free_bytes_min=MIB)
        yield running


def start(rig: Rig, name: str, uid: int, script: str) -> None:
    sandbox = rig.boxes / name
    sandbox.mkdir()
    os.chown(sandbox, uid, uid)
    rig.start(name, script, directory=str(sandbox), user=(uid, uid, ()))


@pytest.mark.parametrize("fill", [FILL, "fallocate -l 1G data", "seq 30 | xargs touch"])
def test_a_refused_write_marks_only_the_tasks_of_its_user(rig: Rig, fill: str) -> None:
    start(rig, "job-other", MODEST, "exec sleep 600")
    start(rig, "job-fills", GREEDY, f"{fill}; rm *")
    assert rig.list_marked(until="job-fills") == {"job-fills"}
    rig.watch("job-other")
    start(rig, "job-later", GREEDY, "echo whole > result")
    assert rig.list_marked(until="job-later") == set()


def test_a_task_that_starts_at_the_quota_is_marked(rig: Rig) -> None:
    for name in ("job-first", "job-second"):
        start(rig, name, GREEDY, f"{FILL}; true")
        assert rig.list_marked(until=name) == {name}


def test_a_new_launcher_finds_who_has_reached_their_quota(rig: Rig) -> None:
    wait = "until [ -e ../go ]; do sleep 0.1; done"
    start(rig, "job", GREEDY, f"{wait}; {FILL}; touch full; exec sleep 600")
    assert rig.next()["phase"] == "running"
    rig.kill()
    (rig.boxes / "go").touch()
    await_that((rig.boxes / "job/full").exists)
    rig.run()
    assert rig.connect(free_bytes_min=MIB)["shortages"]
