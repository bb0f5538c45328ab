import asyncio
import os
import subprocess
import threading
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from tests.harness import conditions
from trimast.agent.sandbox import log_rotation
from trimast.agent.sandbox.log_rotation import ROUNDS_MAX, LogRotation, ScanSchedule, dropped_bytes

BLOCK = 4096
MOST = 4 * BLOCK


class OneSandbox:
    def __init__(self, path: Path) -> None:
        self.path = path

    def written_paths(self) -> tuple[list[Path], list[Path]]:
        return [self.path], []

    def owner_at(self, sandbox: Path) -> str:
        return sandbox.name


@pytest.fixture
def box(tmp_path: Path) -> Path:
    path = tmp_path / "box"
    path.mkdir()
    return path


def rotation(box: Path, files_max: int = 2) -> LogRotation:
    registry = CollectorRegistry()
    return LogRotation(OneSandbox(box), bytes_max=MOST, files_max=files_max, registry=registry)


def rotate(box: Path, files_max: int = 2) -> None:
    rotation(box, files_max).rotate_all([box])


@pytest.fixture(params=["collapse", "truncate"])
def can(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> str:
    """Whether the file system supports it."""
    if request.param == "truncate":
        monkeypatch.setattr(log_rotation, "_COLLAPSE_RANGE", 0x4000)
    else:
        (tmp_path / "probe").write_bytes(bytes(2 * BLOCK))
        if subprocess.run(["fallocate", "-c", "-l", "4096", tmp_path / "probe"]).returncode:
            pytest.skip("this file system cannot take off the front of a file")
    return str(request.param)


def test_small_files_are_not_rotated(box: Path) -> None:
    (box / "stdout").write_bytes(bytes(MOST))
    rotate(box)
    assert os.listdir(box) == ["stdout"]


def test_a_reader_postpones_the_rotation_for_a_while(box: Path) -> None:
    (box / "stdout").write_bytes(bytes(2 * MOST))
    times_s = iter((0, log_rotation.HOLD_S - 1, log_rotation.HOLD_S))
    logs = LogRotation(
        OneSandbox(box),
        bytes_max=MOST,
        files_max=2,
        registry=CollectorRegistry(),
        now_s=lambda: next(times_s),
    )
    logs.hold(box)
    logs.rotate_all([box, *logs.release_holds()])
    assert os.listdir(box) == ["stdout"]
    logs.rotate_all(logs.release_holds())
    assert sorted(os.listdir(box)) == ["stdout", "stdout.rotated.1"]


def test_no_output_is_lost_or_duplicated(box: Path, can: str) -> None:
    data = os.urandom(MOST + 5)
    (box / "stdout").write_bytes(data)
    rotate(box)
    before, now = (box / "stdout.rotated.1").read_bytes(), (box / "stdout").read_bytes()
    assert before + now == data
    assert len(now) <= BLOCK
    assert sorted(os.listdir(box)) == ["stdout", "stdout.rotated.1"]
    assert came_before(box / "stdout") == len(before)


def test_a_task_continues_at_the_new_end_of_the_file(box: Path, can: str) -> None:
    writer = os.open(box / "stderr", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    os.write(writer, b"a" * (MOST + BLOCK))
    rotate(box)
    os.write(writer, b"b")
    os.close(writer)
    whole = (box / "stderr.rotated.1").read_bytes() + (box / "stderr").read_bytes()
    assert whole[-2:] == b"ab"
    assert b"\0" not in whole


def came_before(path: Path) -> int:
    with open(path, "rb") as file:
        return dropped_bytes(file.fileno())


def test_of_too_much_output_the_newest_part_is_kept(box: Path, can: str) -> None:
    data = os.urandom(10 * MOST)
    (box / "stdout").write_bytes(data)
    rotate(box)
    whole = (box / "stdout.rotated.1").read_bytes() + (box / "stdout").read_bytes()
    assert data.endswith(whole)
    assert 2 * MOST <= len(whole) <= 2 * MOST + BLOCK
    assert came_before(box / "stdout.rotated.1") == len(data) - len(whole)


def test_little_is_copied_under_the_lock(box: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    logs = rotation(box)
    data = os.urandom(50 * MOST)
    (box / "stdout").write_bytes(data[: 2 * MOST])
    sizes_under_lock: list[int] = []

    def write_while_output_grows(file: int, chunk: bytes) -> None:
        if logs.lock.locked():
            sizes_under_lock.append(len(chunk))
        else:
            (box / "stdout").write_bytes(data)
        os.write(file, chunk)

    monkeypatch.setattr(log_rotation, "_COLLAPSE_RANGE", 0x4000)
    monkeypatch.setattr(log_rotation, "write_all", write_while_output_grows)
    logs.rotate_all([box])
    assert sum(sizes_under_lock) == MOST
    assert (box / "stdout.rotated.1").read_bytes() == data[-MOST:]
    assert came_before(box / "stdout.rotated.1") == len(data) - MOST
    assert came_before(box / "stdout") == len(data)


def test_the_number_of_rotated_files_is_limited(box: Path) -> None:
    for letter in b"abc":
        with open(box / "stdout", "ab") as file:
            file.write(bytes([letter]) * (MOST + 2 * BLOCK))
        rotate(box)
    assert sorted(os.listdir(box)) == ["stdout", "stdout.rotated.1", "stdout.rotated.2"]
    assert (box / "stdout.rotated.1").read_bytes()[-1:] == b"c"
    assert (box / "stdout.rotated.2").read_bytes()[-1:] == b"b"
    for older, newer in (("stdout.rotated.2", "stdout.rotated.1"), ("stdout.rotated.1", "stdout")):
        end = came_before(box / older) + (box / older).stat().st_size
        assert end <= came_before(box / newer) <= end + 4 * BLOCK


def test_rotated_files_can_be_switched_off(box: Path) -> None:
    (box / "stdout").write_bytes(bytes(9 * MOST))
    rotate(box, files_max=0)
    assert os.listdir(box) == ["stdout"]
    assert (box / "stdout").stat().st_size <= BLOCK


def test_no_output_is_lost_while_a_task_writes(box: Path) -> None:
    lines = [b"%08d" % number for number in range(20_000)]

    def write() -> None:
        file = os.open(box / "stdout", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        for line in lines:
            os.write(file, line + b"\n")
            while os.fstat(file).st_size >= MOST + BLOCK - 9:
                pass  # No more than this is written between two checks.
        os.close(file)

    rotating = rotation(box, files_max=99)
    writer = threading.Thread(target=write)
    writer.start()
    while writer.is_alive():
        rotating.rotate_all([box])
    names = sorted(os.listdir(box), key=lambda name: -int(name.partition(".rotated.")[2] or 0))
    assert len(names) > 5
    assert b"".join((box / name).read_bytes() for name in names).split() == lines


@pytest.mark.parametrize("what", ["link", "hard link", "fifo", "directory"])
def test_a_file_that_the_task_has_replaced_is_not_rotated(
    box: Path, tmp_path: Path, what: str
) -> None:
    precious = tmp_path / "precious"
    precious.write_bytes(bytes(9 * MOST))
    match what:
        case "link":
            (box / "stdout").symlink_to(precious)
        case "hard link":
            os.link(precious, box / "stdout")
        case "fifo":
            os.mkfifo(box / "stdout")
        case _:
            (box / "stdout").mkdir()
    rotate(box)
    assert precious.stat().st_size == 9 * MOST
    assert os.listdir(box) == ["stdout"]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_a_file_of_another_user_is_not_shortened(box: Path) -> None:
    (box / "stdout").write_bytes(bytes(9 * MOST))
    os.chown(box, 1, 1)
    rotate(box)
    assert (box / "stdout").stat().st_size == 9 * MOST


def test_a_link_in_place_of_the_copy_is_not_followed(box: Path, tmp_path: Path) -> None:
    precious = tmp_path / "precious"
    precious.write_text("precious")
    (box / "stdout").write_bytes(bytes(9 * MOST))
    for name in (".stdout.rotating", "stdout.rotated.1", "stdout.rotated.2"):
        (box / name).symlink_to(precious)
    rotate(box)
    assert precious.read_text() == "precious"
    assert not (box / "stdout.rotated.1").is_symlink()


QUIET, LOUD = Path("/quiet"), Path("/loud")


def looks(looking: ScanSchedule, rounds: int, loud_from: int = 0) -> dict[Path, list[int]]:
    """The rounds in which each was checked; one sandbox grows from some round on."""
    found: dict[Path, list[int]] = {QUIET: [], LOUD: []}
    for number in range(rounds):
        for place in looking.due([QUIET, LOUD]):
            found[place].append(number)
            grown = max(0, number - loud_from) if place == LOUD else 0
            looking.checked(place, grown)
    return found


def test_a_growing_sandbox_is_checked_in_every_round() -> None:
    assert looks(ScanSchedule(), 20)[LOUD] == list(range(20))


def test_an_unchanged_sandbox_is_checked_less_and_less_often() -> None:
    seen = looks(ScanSchedule(), 40)[QUIET]
    assert seen == [0, 1, 3, 7, 15, 23, 31, 39]
    assert seen[-1] - seen[-2] == ROUNDS_MAX


def test_a_sandbox_that_grows_again_is_checked_in_every_round() -> None:
    seen = looks(ScanSchedule(), 40, loud_from=16)[LOUD]
    assert seen == [0, 1, 3, 7, 15, *range(23, 40)]


def test_a_removed_sandbox_is_forgotten() -> None:
    looking = ScanSchedule()
    looks(looking, 9)
    assert looking.due([QUIET, LOUD]) == [LOUD]
    assert looking.due([]) == []
    assert looking.due([QUIET, LOUD]) == [QUIET, LOUD]


def test_a_slow_rotation_delays_only_its_user(monkeypatch: pytest.MonkeyPatch) -> None:
    gate = threading.Event()
    checked: list[Path] = []
    boxes = OneSandbox(Path("bob"))
    logs = LogRotation(boxes, bytes_max=MOST, files_max=2, registry=CollectorRegistry())

    def rotate_slowly(sandboxes: list[Path]) -> None:
        if Path("bob") in sandboxes:
            gate.wait()
        checked.extend(sandboxes)

    async def story() -> None:
        async with asyncio.TaskGroup() as checks:
            for user in ("bob", "bob", "ann"):
                boxes.path = Path(user)
                logs.start_checks(checks)
            try:
                await conditions.until(lambda: bool(checked))
            finally:
                gate.set()
        async with asyncio.TaskGroup() as checks:
            logs.start_checks(checks)

    monkeypatch.setattr(logs, "rotate_all", rotate_slowly)
    asyncio.run(story())
    assert checked.count(Path("bob")) == 2  # The check that had to wait was not lost.
