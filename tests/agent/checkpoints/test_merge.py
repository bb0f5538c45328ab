"""Each member of a gang resumes with what all members have saved."""

import asyncio
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.harness.agent.job_tasks import KEY
from tests.harness.agent.one_agent import AGENT
from tests.harness.agent.packs import create_builder
from trimast.agent.checkpoints.archive import CheckpointLost
from trimast.agent.checkpoints.downloads import CheckpointDownloader
from trimast.agent.packs.segments import HeldCheckpoint
from trimast.agent.sandbox.fetcher.start_wait import NO_WAIT
from trimast.agent.sandbox.fetcher.transfer import StopFlag
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.ids import JobName
from trimast.model.jobs.checkpoints import CheckpointId, CheckpointPlan, CheckpointSource

SIZE = 3


class Gang:
    """The checkpoint directories of the current attempt of a gang on one agent."""

    def __init__(self, root: Path) -> None:
        self.directories: list[Path] = []
        self.taken: list[HeldCheckpoint] = []
        self.builder = create_builder(root / "checkpoints")
        self._sandboxes = Sandboxes(root / "sandboxes", owner_of=lambda *_: "ann")
        self._plans: list[CheckpointPlan] = []
        self._attempt = 0
        self.start()

    def write(self, number: int, path: str, content: str) -> None:
        file = self.directories[number] / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(content)

    def read(self, number: int) -> dict[str, str]:
        directory = self.directories[number]
        files = (path for path in directory.rglob("*") if path.is_file())
        return {str(file.relative_to(directory)): file.read_text() for file in files}

    def read_stderr(self, number: int) -> str:
        return (self.directories[number].parent / "stderr").read_text()

    def stop(self) -> None:
        members = zip(self.directories, self._plans, strict=True)
        self.taken = [self.builder.take(path.parent, plan, StopFlag()) for path, plan in members]
        self._attempt += 1

    def start(self) -> None:
        changes = tuple(
            CheckpointSource(held.id, held.changes_digest, held.changes_bytes)
            for held in self.taken
            if held.changes_bytes
        )
        self.directories = []
        self._plans = []
        for number in range(SIZE):
            fence = SIZE * self._attempt + number + 1
            own_id = CheckpointId(JobName("j"), 1, number, self._attempt, fence)
            plan = CheckpointPlan("ckpt", own_id, changes=changes)
            if self.taken:
                held = self.taken[number]
                plan = replace(plan, resume=CheckpointSource(held.id, held.digest, held.size_bytes))
            sandbox = self._sandboxes.create(AGENT, KEY, fence)
            (sandbox / "stderr").touch()
            asyncio.run(CheckpointDownloader(self.builder).restore(plan, sandbox, None, NO_WAIT))
            self.directories.append(sandbox / "ckpt")
            self._plans.append(plan)

    def restart(self) -> None:
        self.stop()
        self.start()


@pytest.fixture
def gang(tmp_path: Path) -> Gang:
    return Gang(tmp_path)


def test_what_one_member_saves_replaces_the_copies_of_the_others(gang: Gang) -> None:
    for step in ("10", "20", "30"):
        gang.write(0, "model", step)
        gang.restart()
        assert [gang.read(number) for number in range(SIZE)] == SIZE * [{"model": step}]
    assert [held.changes_bytes for held in gang.taken[1:]] == [0, 0]
    assert not gang.read_stderr(1)


def test_shards_are_united_and_a_deleted_step_stays_deleted(gang: Gang) -> None:
    for step in range(3):
        for number in range(SIZE):
            gang.write(number, f"step-{step}/shard-{number}", 100_000 * str(step))
            gang.write(number, f"step-{step}/config", "the same")
        if step:
            shutil.rmtree(gang.directories[0] / f"step-{step - 1}")
        gang.restart()
        expected = {f"step-{step}/shard-{number}": 100_000 * str(step) for number in range(SIZE)}
        for number, directory in enumerate(gang.directories):
            assert gang.read(number) == {**expected, f"step-{step}/config": "the same"}
            assert [path.name for path in directory.iterdir()] == [f"step-{step}"]
            assert not gang.read_stderr(number)


def test_members_that_have_changed_one_file_keep_their_own(gang: Gang) -> None:
    gang.write(1, "state", "one")
    gang.write(2, "state", "two")
    gang.restart()
    assert [gang.read(number)["state"] for number in range(SIZE)] == ["one", "one", "two"]
    assert "each keeps its own: ckpt/state" in gang.read_stderr(2)
    gang.stop()
    assert all(held.had_conflicts for held in gang.taken)


def test_a_file_can_become_a_directory_and_a_directory_a_link(gang: Gang) -> None:
    gang.write(0, "model", "whole")
    gang.write(0, "latest/weights", "old")
    gang.restart()
    (gang.directories[0] / "model").unlink()
    gang.write(0, "model/part", "new")
    shutil.rmtree(gang.directories[0] / "latest")
    (gang.directories[0] / "latest").symlink_to("model")
    gang.restart()
    assert (gang.directories[2] / "latest" / "part").read_text() == "new"
    assert not gang.read_stderr(2)


def test_a_file_and_a_directory_of_one_name_are_a_conflict(gang: Gang) -> None:
    gang.write(0, "state", "file")
    gang.write(1, "state/part", "directory")
    gang.restart()
    assert gang.read(0) == gang.read(2) == {"state": "file"}
    assert gang.read(1) == {"state/part": "directory"}
    assert "ckpt/state" in gang.read_stderr(0)


def test_no_member_starts_with_the_damaged_changes_of_another(gang: Gang) -> None:
    gang.write(2, "model", "weights")
    gang.stop()
    segment = gang.builder.store.path_of_checkpoint(gang.taken[2]) / "0"
    segment.write_bytes(segment.read_bytes().replace(b"weights", b"WEIGHTS"))
    with pytest.raises(CheckpointLost):
        gang.start()
    assert not gang.directories
