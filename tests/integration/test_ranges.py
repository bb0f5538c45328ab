"""Arrays that run in ranges, on a cluster with TLS and a uid for each user."""

import json
import os
import signal
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

import psutil
import pytest

from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.conditions import eventually
from trimast.local.processes import LAUNCHER_NAME, launchers_under, send

pytestmark = [
    pytest.mark.timeout(400),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can run tasks as others"),
]

COUNT = 600
WORK = """
ls -A . /tmp /dev/shm | grep -q left && exit 9
touch .left /tmp/left; echo out {}; echo $TRIMAST_TASK_ID $(cat data/7) > left
echo {} $TRIMAST_ATTEMPT $(cat /proc/$PPID/comm) >> $LEDGER
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[JoinedCluster]:
    # Below /tmp, tasks would get no /tmp of their own.
    with (
        tempfile.TemporaryDirectory(prefix="trimast-test-", dir="/var/lib") as name,
        closing(JoinedCluster(Path(name), separates_users=True, in_process=True)) as cluster,
    ):
        Path(name).chmod(0o755)
        cluster.agent_settings["resources"] = "cpus:2;mem:4096;disk:4096"
        (cluster.directory / "store").mkdir()
        cluster.agent_settings["result_stores"] = f"file://{cluster.directory}/store"
        cluster.set_up("init", "--cluster", "prod")
        for _ in range(2):
            cluster.set_up("join", cluster.token("agent"))
        cluster.log_in("dev", "developer")
        data = cluster.make_project_directory() / "data"
        data.mkdir()
        for number in range(20):
            (data / str(number)).write_text(f"input{number}")
        yield cluster


def submit(cluster: JoinedCluster, name: str, script: str = "", **fields: object) -> Path:
    """Submit an array with the project, and return the ledger of its starts."""
    ledger = cluster.directory / f"{name}.ledger"
    ledger.touch()
    ledger.chmod(0o666)
    command = WORK.replace("$LEDGER", str(ledger)) + script
    fields = {"name": name, "count": COUNT, "cpus": 1, "memory": 64, "files": ["data"]} | fields
    cluster.python(
        f"from trimast.jobs import submit; submit({command!r}, **{fields!r})", user="dev"
    )
    return ledger


def finish(cluster: JoinedCluster, name: str, ledger: Path, *, code: int = 0) -> Path:
    """Wait for a job, check its ledger, and return the directory with its results."""
    cluster.run("job", "wait", name, user="dev", code=code, timeout_s=300)
    starts = [tuple(line.split()) for line in ledger.read_text().splitlines()]
    assert Counter(start[:2] for start in starts).most_common(1)[0][1] == 1
    assert {int(start[0]) for start in starts} == set(range(COUNT))
    assert any(start[2:] == ("trimast-runner",) for start in starts)
    target = cluster.directory / f"{name}.results"
    cluster.run("job", "fetch", name, str(target), "--partial", user="dev")
    return target


def check_results(target: Path, name: str, numbers: set[int]) -> None:
    for number in numbers:
        task_id, data = (target / f"{number}/left").read_text().split()
        assert (task_id.split(".")[:2], data) == ([name, str(number)], "input7")


def test_failures_limits_and_kills_concern_only_their_own_instances(cluster: JoinedCluster) -> None:
    script = """
    case {} in
    *3) echo bad {} >&2; exit 3;;
    400) exec sleep 600;;
    450) kill -9 $PPID;;
    500) sleep 2;;
    550) head -c 300000 /dev/zero > large;;
    esac"""
    ledger = submit(cluster, "mixed", script, retries=0, max_failed=COUNT, time_limit="15s")
    target = finish(cluster, "mixed", ledger, code=3)
    failed = {*range(3, COUNT, 10), 400, 450}
    check_results(target, "mixed", set(range(COUNT)) - failed)
    assert (target / "550/large").stat().st_size == 300_000
    rows = json.loads(cluster.run("job", "attempts", "mixed", "--json", user="dev"))
    ends = {row["number"]: row for row in rows if row["is_deciding"] and row["is_failure"]}
    assert ends.keys() == failed
    assert (ends[400]["reason"], ends[450]["signal"]) == ("time_limit", 9)
    assert (ends[333]["exit_code"], ends[333]["last_error_line"]) == (3, "bad 333")
    printed = cluster.run("logs", "mixed", "--partial", user="dev")
    assert all(printed.count(f"out {number}\n") == 1 for number in range(COUNT))


@pytest.mark.parametrize("has_store", [False, True])
def test_each_member_has_its_own_outputs(cluster: JoinedCluster, has_store: bool) -> None:
    script = """
    mkdir out; echo scratch > out/other
    case {} in
    *77) ;;
    500) sleep 2; echo {} > out/{}.txt;;
    *) echo {} > out/{}.txt;;
    esac"""
    name = f"outputs-{int(has_store)}"
    store = f"file://{cluster.directory}/store" if has_store else "none"
    fields = {"results": store, "retries": 0, "max_failed": COUNT}
    ledger = submit(cluster, name, script, outputs=["left", "out/{}.txt"], **fields)
    target = finish(cluster, name, ledger, code=1)
    failed = set(range(77, COUNT, 100))
    check_results(target, name, set(range(COUNT)) - failed)
    for number in set(range(COUNT)) - failed:
        assert [path.name for path in (target / f"{number}/out").iterdir()] == [f"{number}.txt"]
    rows = json.loads(cluster.run("job", "attempts", name, "--json", user="dev"))
    messages = {row["number"]: row["message"] for row in rows if row["is_failure"]}
    assert messages.keys() == failed
    assert "no file in its sandbox matches the output 'out/377.txt'" in messages[377]
    assert {row["is_stored"] for row in rows} == {has_store}
    stored = cluster.directory.glob(f"store/dev/{name}.*/*/0/left")
    assert len(list(stored)) == COUNT * has_store


def test_a_member_whose_upload_fails_is_the_only_failure(cluster: JoinedCluster) -> None:
    gate = cluster.directory / "gate"
    script = f"while [ {{}} -ge 40 ] && [ ! -e {gate} ]; do sleep 0.1; done"
    ledger = submit(
        cluster, "upload", script, results=f"file://{cluster.directory}/store", retries=0
    )
    assert eventually(lambda: any(cluster.directory.glob("store/dev/upload.*")))
    [directory] = cluster.directory.glob("store/dev/upload.*")
    (directory / "450").symlink_to("elsewhere")
    gate.touch()
    check_results(finish(cluster, "upload", ledger, code=1), "upload", set(range(COUNT)) - {450})
    rows = json.loads(cluster.run("job", "attempts", "upload", "--json", user="dev"))
    [failure] = [row for row in rows if row["is_failure"]]
    assert (failure["number"], failure["is_stored"]) == (450, False)
    assert "could not be uploaded" in failure["message"]
    assert "out 450" in cluster.run("logs", "upload.450", "--partial", user="dev")


def test_an_input_among_the_outputs_is_a_result_of_each_instance(cluster: JoinedCluster) -> None:
    submit(cluster, "kept", count=60, outputs=["data/7"])
    cluster.run("job", "wait", "kept", user="dev")
    target = cluster.directory / "kept.results"
    cluster.run("job", "fetch", "kept", str(target), user="dev")
    assert [path.read_text() for path in target.glob("*/data/*")] == ["input7"] * 60


def test_members_get_inputs_and_secrets_and_a_long_one_is_followed_and_killed(
    cluster: JoinedCluster,
) -> None:
    cluster.begin("secret", "set", "PW", user="dev").communicate("hush")
    cluster.run("submit", "--name", "prep", "--", "sh", "-c", "echo made > file", user="dev")
    script = """
    test "$PW $(cat inputs/prep/0/file)" = "hush made" || exit 8
    if [ {} = 300 ]; then trap 'echo saved; exit 1' TERM; sleep 600 & wait; fi"""
    ledger = submit(cluster, "long", script, secrets=["PW"], input_from=["prep"], retries=0)
    follower = cluster.begin("logs", "long", "--follow", user="dev")
    assert follower.stdout is not None
    lines: list[str] = []
    while not lines or not lines[-1].endswith("out 300\n"):
        lines.append(follower.stdout.readline())
        assert lines[-1]
    assert eventually(lambda: ledger.read_text().count("\n") == COUNT)
    cluster.run("job", "cancel", "long.300", user="dev")
    lines += follower.stdout
    follower.communicate()
    printed = [line.split()[-1] for line in lines]
    assert sorted(printed) == sorted([*map(str, range(COUNT)), "saved"])
    target = cluster.directory / "long.results"
    cluster.run("job", "fetch", "long", str(target), "--partial", user="dev")
    check_results(target, "long", set(range(COUNT)) - {300})
    assert "trimast-runner" in ledger.read_text()


def has_lines(ledger: Path, count: int) -> bool:
    return ledger.read_text().count("\n") >= count


def kill_launchers(directory: Path) -> None:
    for launcher in launchers_under(directory):
        with suppress(psutil.NoSuchProcess):
            parent = psutil.Process(launcher.pid).parent()
            if parent is not None and parent.name() != LAUNCHER_NAME:
                send(launcher, signal.SIGKILL)


def test_no_attempt_starts_twice_while_daemons_are_killed(cluster: JoinedCluster) -> None:
    ledger = submit(cluster, "crashes", "sleep 0.03")
    master, first, _second = cluster.machines
    faults = [
        lambda: cluster.restart(first, "agent"),
        lambda: kill_launchers(cluster.directory),
        lambda: cluster.restart(master),
    ]
    for position, fault in enumerate(faults, 1):
        assert eventually(partial(has_lines, ledger, 120 * position))
        fault()
    check_results(finish(cluster, "crashes", ledger), "crashes", set(range(COUNT)))
