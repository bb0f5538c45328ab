"""A real runner, and what the agent reads from its spool."""

import os
import stat
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import AGENT, task_info
from trimast.agent.core.effects import StartProcess
from trimast.agent.launcher.messages import PATH, StartTask
from trimast.agent.ranges import runner
from trimast.agent.ranges.spool import BadSpool, cut_spool, parse_files, parse_records
from trimast.agent.runtime import range_plan
from trimast.model.command import CommandInfo
from trimast.model.ids import JOBS, LaunchId, TaskId, TaskKey
from trimast.model.jobs.placeholder_files import PLACEHOLDER_TIME_S
from trimast.model.jobs.ranges import RUNNER_BYTES, Follower

KEY = TaskKey(JOBS, TaskId("job.0.0"))


@pytest.fixture
def sandbox(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(range_plan, "RANGE_MS", 3_600_000)
    (tmp_path / "7").mkdir()
    (tmp_path / "7/input").write_text("in")
    (tmp_path / "7/omitted").touch()
    os.utime(tmp_path / "7/omitted", (PLACEHOLDER_TIME_S, PLACEHOLDER_TIME_S))
    return tmp_path / "7"


def run(
    sandbox: Path, script: str, through: tuple[str, ...] = ()
) -> tuple[int, list[dict[bytes, bytes]], bool]:
    """Run three members. Return the exit code, the results, and whether there is an heir."""
    task = replace(
        task_info(KEY), command=CommandInfo(script, shell=True, environment=(("N", "0"),))
    )
    followers = tuple(Follower(n, environment=(("N", str(n)),)) for n in (1, 2))
    order = StartProcess(AGENT, KEY, 7, task, "", followers=followers)
    variables = {"PATH": PATH, "N": "0", "TRIMAST_TASK_ID": KEY.task_id}
    start = StartTask(
        LaunchId(KEY, 7), "/bin/sh", ("sh", "-c", script), variables, str(sandbox), "", "", None
    )
    start = range_plan.plan_range(order, start, can_mount=False, can_run=True)
    with open(sandbox / "stdout", "ab") as out, open(sandbox / "stderr", "ab") as err:
        arguments = (*through, *start.arguments)
        code = subprocess.call(arguments, cwd=sandbox, env=variables, stdout=out, stderr=err)
    records = parse_records(cut_spool(sandbox), 3)
    results = [{row.path: data for row, data in parse_files(end.files)} for end in records[1::2]]
    return code, results, len(records) % 2 == 1


def test_a_member_has_its_own_variables_and_sees_only_the_input(sandbox: Path) -> None:
    script = "ls -A; echo $TRIMAST_TASK_ID >&2; mkdir d; echo $N > d/f; touch .hidden; ln -s .. up"
    code, results, has_heir = run(sandbox, script)
    assert (code, has_heir) == (0, False)
    assert [(each[b"stdout"], each[b"stderr"], each[b"d/f"]) for each in results] == [
        (b"input\nomitted\nstderr\nstdout\n", b"job.%d.0\n" % n, b"%d\n" % n) for n in range(3)
    ]


@pytest.mark.parametrize(
    ("action", "code"),
    [
        ("exit 3", 3),
        ("kill $$", -15),
        ("kill -9 $PPID", -9),
        ("kill $PPID", 0),
        ("echo changed > input", 0),
        ("rm input", 0),
        ("mv input moved", 0),
        ("chmod 600 input", 0),
        ("rm stdout; touch stdout", 0),
        ("cat omitted", 0),
        ("head -c 100000 /dev/zero > large", 0),
        ("(while kill -0 $PPID; do sleep 0.1; done) > /dev/null 2>&1 &", 0),
        ("head -c 1 /dev/zero >> ../7.spool", 0),
    ],
)
def test_an_unusual_member_is_the_last_and_keeps_its_files(
    sandbox: Path, action: str, code: int
) -> None:
    found, results, has_heir = run(sandbox, f"echo $N > own; if [ $N = 1 ]; then {action}\nfi")
    assert (found, len(results), has_heir) == (code, 1, True)
    assert (sandbox / "own").read_text() == "1\n"


def test_a_directory_that_a_member_has_mounted_keeps_its_files(sandbox: Path) -> None:
    through = ("unshare", "--map-root-user", "--mount")
    if subprocess.call([*through, "true"], stderr=subprocess.DEVNULL):
        pytest.skip("this user cannot create a mount namespace")
    (sandbox.parent / "data").mkdir()
    (sandbox.parent / "data/kept").touch()
    assert run(sandbox, "mkdir data; mount --bind ../data data", through) == (0, [], True)
    assert (sandbox.parent / "data/kept").exists()


def test_a_large_input_takes_no_memory_from_the_members(sandbox: Path) -> None:
    for number in range(runner.INPUT_FILES_MAX - 10):
        os.link(sandbox / "input", sandbox / f"input-{number}")
    _code, results, _has_heir = run(sandbox, "grep RssAnon /proc/$PPID/status")
    assert 1024 * int(results[2][b"stdout"].split()[1]) < RUNNER_BYTES


def encode(path: bytes, mode: int = stat.S_IFREG, data: bytes = b"") -> bytes:
    return runner.FILE.pack(len(path), mode, 0.0, len(data)) + path + data


@pytest.mark.parametrize(
    "files",
    [
        encode(b"../x"),
        encode(b"/x"),
        encode(b"stdout"),
        encode(b"device", stat.S_IFCHR),
        encode(b"link", stat.S_IFLNK, b"/") + encode(b"link/x"),
        encode(b"x", data=b"short")[:-1],
    ],
)
def test_files_that_no_sandbox_has_are_refused(files: bytes) -> None:
    with pytest.raises(BadSpool):
        parse_files(encode(b"stdout") + encode(b"stderr") + files)


def test_a_runner_cannot_report_more_members_than_it_has() -> None:
    start, end = (runner.RECORD.pack(kind, *[0] * 6) + runner.END for kind in (1, 2))
    assert len(parse_records(start + end[:-1] + bytes(1), 1)) == 1
    with pytest.raises(BadSpool):
        parse_records(start + end + start, 1)
