"""The results of an attempt come back equal from either holder, or not at all."""

import asyncio
import os
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from tests.harness.agent.one_agent import AGENT
from tests.harness.agent.packs import ROOMY, create_reader, seal
from tests.harness.faults.power_cuts import power_cuts
from tests.simulation.seeds import with_long
from trimast.agent.packs.__main__ import unpack
from trimast.agent.packs.format import INLINE_BYTES_MAX, PackDamaged
from trimast.agent.packs.holder import Holder
from trimast.agent.packs.output_routes import OutputRoutes
from trimast.agent.packs.reader import Reader
from trimast.agent.packs.sealer import Sealer
from trimast.agent.packs.transfer import TransferRoutes
from trimast.agent.sandbox.contents import Sidecar, Size
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.server.peer_routes import PeerRoute
from trimast.model.agent_link import CopyResults, ExpectedResult, LinkId, ResultsCopied
from trimast.model.ids import JOBS, JobName, LaunchId, TaskKey
from trimast.model.jobs.info import task_id_of
from trimast.model.jobs.results import Holder as Source
from trimast.net.server.http_server import HttpServer, new_application
from trimast.output.protocol import FileQuery, FileRange

JOB = JobName("job")
NAMES = ["a", "stdout.txt", "x y", "\udcff", "\n", "*", "[a]", "é", "-", 255 * "n"]
SIZES = [0, 1, 5000, INLINE_BYTES_MAX, INLINE_BYTES_MAX + 1, 1_100_000]
HOLE_BYTES = 8 * 1024 * 1024


def start(root: Path, incarnation: str = "first") -> Reader:
    """Return the reader of an agent that has just started."""
    boxes = Sandboxes(root, needs_recovery=True, incarnation=incarnation)
    root.mkdir(exist_ok=True)
    asyncio.run(boxes.recover(()))
    return create_reader(boxes)


def run(reader: Reader, number: int = 0, **files: bytes) -> Path:
    key = TaskKey(JOBS, task_id_of(JOB, number, 0))
    sandbox = reader.sandboxes.create(AGENT, key, 10 + number)
    for name, data in {"stdout": b"out", "stderr": b"", **files}.items():
        (sandbox / name).write_bytes(data)
    return sandbox


def fill(directory: Path, random: Random, files: list[Path], depth: int = 0) -> None:
    for name in random.sample(NAMES, 8 - 3 * depth):
        path = directory / name
        kind = random.choice(["file", "file", "sparse", "directory", "link", "hard link"])
        if kind == "link":
            path.symlink_to(random.choice(["a", "../a", "/etc/passwd", "\udcff"]))
        elif kind == "directory":
            path.mkdir(random.choice([0o700, 0o755]))
            if depth < 2 and random.random() < 0.6:
                fill(path, random, files, depth + 1)
        elif kind == "hard link" and files:
            path.hardlink_to(random.choice(files))
        else:
            with path.open("wb") as file:
                file.seek(HOLE_BYTES if kind == "sparse" else 0)
                file.write(random.randbytes(random.choice(SIZES)))
                file.truncate(file.tell() + random.choice([0, 0, 70_000]))
            path.chmod(random.choice([0o400, 0o600, 0o644, 0o775]))
            files.append(path)


def describe(sandbox: Path) -> dict[str, object]:
    found: dict[str, object] = {}
    for path in sandbox.rglob("*"):
        name = str(path.relative_to(sandbox))
        mode = None if name in ("stdout", "stderr") else stat.S_IMODE(path.lstat().st_mode)
        if path.is_symlink():
            found[name] = os.readlink(path)
        else:
            found[name] = (mode, None if path.is_dir() else path.read_bytes())
    return found


def read(reader: Reader, number: int = 0) -> dict[str, object] | None:
    """Return the results like `describe`, or None if the agent refuses to serve them."""
    attempt = reader.find_attempts(JOB, 0, [number], 0).get(number)
    if attempt is None or not attempt.can_serve():
        return None
    found: dict[str, object] = {}
    try:
        for fields, chunks in reader.read(attempt, FileQuery("*", has_directories=True)):
            data = None if fields.get("is_directory") else b"".join(chunks)
            found[fields["path"]] = fields.get("link") or (fields.get("mode"), data)
    except PackDamaged:
        return None
    return found


def copy(source: Reader, target: Reader, count: int = 1, room: Size = ROOMY) -> ResultsCopied:
    async def story() -> ResultsCopied:
        async def authorize(_read):
            return ""

        app = new_application()
        transfers = TransferRoutes(source, Sealer(source.store, source.rotation))
        PeerRoute(None, authorize, OutputRoutes(source), transfers).mount(app)
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        holder = Holder(target, lambda: room, lambda *_: "")
        results = tuple(ExpectedResult(number, 0) for number in range(count))
        order = CopyResults(1, JOB, 5, "", Source(AGENT, server.address), results)
        try:
            return await holder.copy(LinkId(1), order)
        finally:
            await holder.close()
            await server.stop()

    return asyncio.run(story())


def list_files(reader: Reader) -> Iterator[Path]:
    return filter(Path.is_file, (reader.store.root / JOB).rglob("*"))


def measure(paths: Iterator[Path]) -> int:
    return sum({path.lstat().st_ino: path.lstat().st_blocks * 512 for path in paths}.values())


@pytest.fixture
def first(tmp_path: Path) -> Reader:
    return start(tmp_path / "first")


@pytest.fixture
def second(tmp_path: Path) -> Reader:
    return start(tmp_path / "second")


@pytest.mark.parametrize("seed", with_long(range(100), 6))
def test_any_tree_comes_back_equal_from_both_holders(first, second, seed):
    random = Random(seed)
    sandboxes = [run(first, number) for number in range(2)]
    for sandbox in sandboxes:
        fill(sandbox, random, [])
    expected = [describe(sandbox) for sandbox in sandboxes]
    used_bytes = measure(first.sandboxes.root.rglob("*"))
    assert read(first) == expected[0]
    seal(first, *sandboxes)
    for sandbox in sandboxes:
        shutil.rmtree(sandbox)
    assert copy(first, second, 2).copied == (0, 1)
    for holder in (first, second):
        restarted = start(holder.sandboxes.root, "next")
        assert [read(restarted, number) for number in range(2)] == expected
        assert measure(list_files(holder)) <= used_bytes, "holes and hard links take no space"


def test_a_part_of_a_large_file_is_verified_by_its_blocks(first):
    data = Random(0).randbytes(5_000_000)
    seal(first, run(first, large=data))
    [attempt] = first.list_all(JOB, None)

    def read_part(begin: int) -> bytes:
        files = first.read(attempt, FileQuery("large", FileRange(begin, 10)))
        return b"".join(chunk for _, chunks in files for chunk in chunks)

    with max(list_files(first), key=os.path.getsize).open("r+b") as blob:
        blob.write(bytes([data[0] ^ 1]))
    assert read_part(4_000_000) == data[4_000_000:4_000_010]
    with pytest.raises(PackDamaged):
        read_part(100)


def test_no_changed_or_missing_byte_of_a_pack_goes_unnoticed(first):
    sandbox = run(first, model=b"weights")
    (sandbox / "link").symlink_to("model")
    seal(first, sandbox)
    shutil.rmtree(sandbox)
    [path] = list_files(first)
    intact = path.read_bytes()
    boxes = Sandboxes(first.sandboxes.root)
    assert read(create_reader(boxes)) is not None
    for at in range(len(intact)):
        changed = intact[:at] + bytes([intact[at] ^ 1 << at % 8]) + intact[at + 1 :]
        for damaged in (intact[:at], changed):
            path.write_bytes(damaged)
            assert read(create_reader(boxes)) is None, at


@pytest.mark.parametrize("name", ["blob", "pack"])
def test_damage_is_never_copied_and_a_damaged_copy_is_replaced(first, second, tmp_path, name):
    sandbox = run(first, large=bytes(range(256)) * 1000)
    expected = describe(sandbox)
    seal(first, sandbox)
    copy(first, second)
    path = (max if name == "blob" else min)(list_files(second), key=os.path.getsize)
    intact = path.read_bytes()
    path.write_bytes(intact[:20] + bytes([intact[20] ^ 1]) + intact[21:])
    assert copy(second, start(tmp_path / "third")).damaged == (0,)
    assert copy(first, second).copied == (0,)
    assert read(second) == read(start(second.sandboxes.root)) == expected


def test_a_file_with_a_link_outside_the_results_cannot_be_changed_through_it(first, tmp_path):
    sandbox = run(first, large=bytes(100_000))
    (tmp_path / "cached").hardlink_to(sandbox / "large")
    expected = describe(sandbox)
    seal(first, sandbox)
    (tmp_path / "cached").write_bytes(b"changed")
    assert read(first) == expected


def test_a_result_that_is_too_large_keeps_no_other_from_being_copied(first, second):
    sizes = [10, 3_000_000, 10]
    seal(first, *(run(first, number, data=b"x" * size) for number, size in enumerate(sizes)))
    response = copy(first, second, 3, room=Size(1_000_000, 100))
    assert (response.copied, response.failed) == ((0, 2), (1,))


def test_many_small_results_take_one_inode(first, second):
    seal(first, *(run(first, number) for number in range(200)))
    assert len(copy(first, second, 200).copied) == 200
    assert len(list(list_files(first))) == len(list(list_files(second))) == 1


def test_a_power_cut_during_sealing_leaves_all_or_nothing(first):
    sandbox = run(first, small=b"small", large=b"x" * 100_000)
    expected = describe(sandbox)
    with power_cuts(first.sandboxes.root) as cuts:
        seal(first, sandbox)
    outcomes = [read(start(remains, "rebooted")) for remains in cuts.remains]
    assert all(outcome in (None, expected) for outcome in outcomes)
    assert (outcomes[0], outcomes[-1], cuts.unsynced) == (None, expected, set())


def test_a_power_cut_during_a_copy_loses_none_that_was_reported(first, second):
    sandbox = run(first, small=b"small", large=b"x" * 100_000)
    expected = describe(sandbox)
    seal(first, sandbox)
    with power_cuts(second.sandboxes.root) as cuts:
        assert copy(first, second).copied == (0,)
    assert (read(start(cuts.remains[-1], "rebooted")), cuts.unsynced) == (expected, set())
    for remains in cuts.remains:
        rebooted = start(remains, "rebooted")
        assert read(rebooted) in (None, expected)
        assert copy(first, rebooted).copied == (0,)
        assert read(rebooted) == expected


@pytest.mark.parametrize(("incarnation", "is_served"), [("first", True), ("rebooted", False)])
def test_an_unsealed_result_survives_a_restart_but_not_a_reboot(first, incarnation, is_served):
    expected = describe(run(first))
    assert read(start(first.sandboxes.root, incarnation)) == (expected if is_served else None)


def test_unpacking_says_that_an_attempt_has_not_succeeded(tmp_path: Path) -> None:
    reader = start(tmp_path / "agent")
    sandboxes = [run(reader, number) for number in range(2)]
    failed = reader.sandboxes.find_record(sandboxes[1])
    assert failed is not None
    failed.has_failed = True
    seal(reader, *sandboxes)
    assert "; 1 did not succeed" in unpack(reader.store.root / JOB, tmp_path / "saved")
    assert (tmp_path / "saved/1/stdout").read_bytes() == b"out"
    with pytest.raises(FileExistsError, match="name a new directory"):
        unpack(reader.store.root / JOB, tmp_path / "saved")


def test_a_range_that_is_cut_before_its_start_keeps_the_files_of_its_runner(first):
    sandbox = run(first)
    files = [Path(f"{sandbox}{sidecar}") for sidecar in (Sidecar.PLAN, Sidecar.SPOOL)]
    for file in files:
        file.touch()
    record = first.sandboxes.find_record(sandbox)
    first.sandboxes.assign(AGENT, LaunchId(record.key, record.fence), heir=record.key)
    assert all(file.exists() for file in files)
