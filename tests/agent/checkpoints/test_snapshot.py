"""Every copy of a running directory is a state that a SIGKILL could have left."""

import mmap
import os
import shutil
import sys
from contextlib import closing, suppress
from pathlib import Path
from random import Random

import pytest

from tests.harness.agent.packs import create_builder
from tests.simulation.seeds import with_long
from trimast.agent.checkpoints import snapshot as snapshot_module
from trimast.agent.checkpoints.archive import Unpacker
from trimast.agent.checkpoints.builder import RunningCopy
from trimast.agent.checkpoints.snapshot import DirectoryWatch, Snapshot
from trimast.agent.packs.segments import COPIED_BYTES_MAX, StillChanging
from trimast.agent.sandbox.fetcher.transfer import StopFlag
from trimast.model.ids import JobName
from trimast.model.jobs.checkpoints import CheckpointId, CheckpointPlan

NAMES = ["a", "b", "log", "sub/c", "sub/d"]
FILE_CALLS = {"lstat", "fstat", "pread", "scandir", "open", "ioctl", "link", "sleep"}


def read_state(directory: Path) -> dict[str, bytes]:
    files = filter(Path.is_file, directory.rglob("*"))
    return {str(path.relative_to(directory)): path.read_bytes() for path in files}


class Scene:
    """A directory, the states that it has gone through, and the copies of it."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.directory = root / "sandbox/ckpt"
        (self.directory / "sub").mkdir(parents=True)
        self.watch = DirectoryWatch(root / "sandbox", "ckpt")
        self.builder = create_builder(root / "checkpoints")
        self.states: list[dict[str, bytes]] = [{}]
        self.rounds = 0

    def write(self, random: Random, kinds: list[str]) -> None:
        """Make one change. The state after each of its system calls is one that a kill leaves."""
        kind = random.choice(kinds)
        path = self.directory / random.choice(["log", "b"] if kind == "append" else NAMES)
        data = random.randbytes(8) * random.choice([1, 40, COPIED_BYTES_MAX // 7])
        if kind == "delete":
            path.unlink(missing_ok=True)
        elif kind == "rename":
            self._write_at(self.directory / "new", data, 0)
            (self.directory / "new").replace(path)
        elif kind == "truncate":
            path.write_bytes(b"")
        elif kind == "append":
            self._write_at(path, data, None)
        else:
            if kind == "database":  # It grows, and then updates an earlier page.
                self._write_at(path, data, None)
            size = path.stat().st_size if path.exists() else 0
            self._write_at(path, data[:8], random.randrange(max(1, size - 8)))
        self.states.append(read_state(self.directory))

    def _write_at(self, path: Path, data: bytes, offset: int | None) -> None:
        file = os.open(path, os.O_WRONLY | os.O_CREAT)
        self.states.append(read_state(self.directory))
        os.pwrite(file, data, os.fstat(file).st_size if offset is None else offset)
        os.close(file)
        self.states.append(read_state(self.directory))

    def take(self):
        self.rounds += 1
        with closing(Snapshot(self.watch, StopFlag())) as snapshot:
            snapshot.pin()
            snapshot.confirm()
            return self.keep(snapshot)

    def keep(self, snapshot):
        copy_id = CheckpointId(JobName("j"), 1, 0, 0, self.rounds)
        copy = RunningCopy(copy_id, CheckpointPlan("ckpt", copy_id), "ann", StopFlag())
        return self.builder.take_snapshot(copy, snapshot)

    def restore(self, held) -> dict[str, bytes]:
        shutil.rmtree(self.root / "next", ignore_errors=True)
        (self.root / "next/ckpt").mkdir(parents=True)
        Unpacker(self.root / "next", None, "ckpt").unpack(
            self.builder.store.read_checkpoint(held), 0
        )
        return read_state(self.root / "next/ckpt")

    def take_beside(self, write):
        """Return a copy or None, and let the program run before each file operation of the copy."""

        def on_call(_frame, event, function):
            if event == "c_call" and function.__name__ in FILE_CALLS:
                write()

        sys.setprofile(on_call)
        try:
            with suppress(StillChanging):
                return self.take()
        finally:
            sys.setprofile(None)


@pytest.mark.parametrize("seed", with_long(range(120), 6))
def test_each_copy_is_a_state_that_the_directory_had_meanwhile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    random = Random(seed)
    monkeypatch.setattr(snapshot_module, "PINNED_MAX", random.choice([2, 128]))
    scene = Scene(tmp_path)
    every_kind = ["append", "rename", "delete", "rewrite", "truncate", "database"]
    copies: list[tuple[object, list[dict[str, bytes]]]] = []
    while len(copies) < 8:
        kinds = random.choice([every_kind, ["append"], ["append", "database"], ["rewrite"]])
        rate = random.choice([0.01, 0.03, 0.2])
        for _ in range(3):
            scene.write(random, kinds)
            scene.watch.refresh()
        del scene.states[:-1]

        def write(kinds=kinds, rate=rate):
            if random.random() < rate:
                scene.write(random, kinds)

        if held := scene.take_beside(write):
            copies.append((held, list(scene.states)))
    for held, states in copies:  # Later writes must not have reached an earlier copy.
        assert scene.restore(held) in states


def test_a_log_that_keeps_growing_spoils_neither_the_copy_nor_the_quiet(tmp_path: Path) -> None:
    scene = Scene(tmp_path)
    random = Random(0)
    with (scene.directory / "log").open("ab", buffering=0) as log:
        scene.watch.refresh()
        while scene.watch.measure_quiet_s() < 0.1:
            log.write(b"line\n")
            scene.watch.refresh()
        held = scene.take_beside(lambda: random.random() < 0.3 and log.write(b"line\n"))
    copied = scene.restore(held)["log"]
    assert 0 < len(copied) < (scene.directory / "log").stat().st_size
    assert copied == b"line\n" * (len(copied) // 5)


def test_a_file_that_is_replaced_after_the_moment_is_still_copied(tmp_path: Path) -> None:
    scene = Scene(tmp_path)
    (scene.directory / "a").write_bytes(bytes(100_000))
    with closing(Snapshot(scene.watch, StopFlag())) as snapshot:
        snapshot.pin()
        snapshot.confirm()
        (scene.directory / "a").unlink()
        held = scene.keep(snapshot)
    assert scene.restore(held) == {"a": bytes(100_000)}


@pytest.mark.parametrize("size_bytes", [100, 100_000])
def test_a_write_to_a_mapped_file_reaches_the_next_copy(tmp_path: Path, size_bytes: int) -> None:
    scene = Scene(tmp_path)
    (scene.directory / "a").write_bytes(bytes(size_bytes))
    with (scene.directory / "a").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        for value in (1, 2):
            mapped[0] = value
            assert scene.restore(scene.take())["a"][0] == value
