"""Results are on two agents when their job is done, on a cluster with default settings."""

import json
import os
import random
import shutil
import signal
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import (
    TOKEN,
    WAIT_MAX_S,
    JoinedCluster,
    read_agent_counter,
    response_to,
)
from tests.harness.conditions import eventually

pytestmark = pytest.mark.timeout(600)

WRITER = (
    'n={}; echo "out $n"; mkdir d; echo "file $n" > d/f; chmod +x d/f; ln -s d/f link;'
    ' echo "{\\"n\\": $n}" > result.json'
)


def start_cluster(stack, agents, masters=1):
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    directory.chmod(0o755)
    cluster = JoinedCluster(directory, separates_users=os.geteuid() == 0, in_process=True)
    stack.enter_context(closing(cluster))
    for_masters, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
    for _ in range(masters - 1):
        cluster.set_up("join", for_masters)
    if os.geteuid() != 0:
        cluster.agent_settings["served_users"] = ["ann", "bob"]
    for _ in range(agents):
        cluster.set_up("join", for_agents)
    for user in ("ann", "bob"):
        cluster.log_in(user, "developer")
    return cluster


@pytest.fixture(scope="module")
def cluster():
    with ExitStack() as stack:
        yield start_cluster(stack, agents=2)


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def finish(cluster, name, script, *options):
    cluster.run("submit", "--name", name, *options, "--", "sh", "-c", script, user="ann")
    cluster.run("job", "wait", name, user="ann")


def show(cluster, name):
    return json.loads(cluster.run("job", "show", name, "--json", user="ann"))


def machine_of(cluster, agent_id):
    [row] = (row for row in json.loads(cluster.run("agents", "--json")) if row["id"] == agent_id)
    host = row["http"].rpartition(":")[0]
    return next(machine for machine in cluster.machines if cluster.address(machine) == host)


def origin_of(cluster, name):
    return machine_of(cluster, show(cluster, name)["successes"][0]["agent_id"])


def find_packs(cluster, job, machine="*"):
    return sorted(cluster.directory.glob(f"{machine}/agent/data/packs/{job}/*"))


def check_written(directory, count):
    for number in range(count):
        root = Path(directory, str(number))
        assert (root / "stdout").read_text() == f"out {number}\n"
        assert (root / "link").readlink() == Path("d/f")
        assert (root / "d/f").read_text() == f"file {number}\n"
        assert os.access(root / "d/f", os.X_OK)


def test_every_reader_goes_on_without_the_agent_that_has_run_a_job(cluster):
    finish(cluster, "parts", WRITER, "--count", "4", "--strategy", "spread")
    finish(cluster, "silent", "true", "--count", "4", "--strategy", "spread")
    assert show(cluster, "parts")["scarcity"] is None
    victim = origin_of(cluster, "parts")
    cluster.kill(victim, "agent")
    try:
        assert cluster.run("logs", "parts", user="ann") == "".join(f"out {n}\n" for n in range(4))
        assert cluster.run("logs", "silent", user="ann") == ""
        rows = json.loads(cluster.run("job", "results", "parts", "--json", user="ann"))
        assert [row["n"] for row in rows] == [0, 1, 2, 3]
        inputs = ("--input-from", "parts", "--input-from", "silent")
        finish(cluster, "sum", "cat inputs/parts/*/d/f inputs/silent/*/stdout | wc -l", *inputs)
        assert cluster.run("logs", "sum", user="ann") == "4\n"
        route = f"master {cluster.address(cluster.machines[0])}:5050 /v1/jobs/ann%2Fparts"
        status, body = response_to(cluster, "ann", f"{route}/instances/0/file")
        assert (status, json.loads(body)["text"]) == (200, "out 0\n")
        assert eventually(
            lambda: "only one copy" in cluster.run("job", "show", "parts", user="ann")
        )
        assert "only one copy for 1 job (ann/parts)" in read_status(cluster)
        assert "it belongs to ann" in cluster.run("logs", "ann/parts", user="bob", code=1)
        cluster.run("job", "fetch", "parts", user="ann")
        check_written("parts", 4)
    finally:
        cluster.revive(victim, "agent")


def test_an_operator_copies_results_from_a_disk(cluster):
    finish(cluster, "orphan", WRITER, "--count", "2")
    cluster.run("agent", "unpack", str(find_packs(cluster, "orphan")[0].parent), "saved")
    check_written("saved", 2)


def read_status(cluster):
    with cluster.begin("status") as status:
        return status.communicate(timeout=WAIT_MAX_S)[0]


@pytest.mark.parametrize("damage", ["flip", "truncate", "delete"])
def test_a_damaged_copy_is_never_served_and_is_replaced(cluster, damage):
    name = f"damaged-{damage}"
    finish(cluster, name, "echo right; seq 200000 > big")
    expected = "".join(f"{number}\n" for number in range(1, 200_001))
    for file_name in ("big", "stdout"):
        # The first holder is the one that readers ask first.
        path = f"master {cluster.address(cluster.machines[0])}:5050 /v1/jobs/{name}/outputs"
        [location] = json.loads(response_to(cluster, "ann", path)[1])["locations"]
        first = machine_of(cluster, location["agent_id"])
        [*_, pack] = find_packs(cluster, name, first.name)
        file = (max if file_name == "big" else min)(pack.iterdir(), key=os.path.getsize)
        intact = file.read_bytes()
        if damage == "delete":
            file.unlink()
        else:
            file.write_bytes(b"X" + intact[1:] if damage == "flip" else intact[:3])
        assert cluster.run("logs", name, user="ann") == "right\n"
        cluster.run("job", "fetch", name, file_name, "--file", file_name, user="ann")
        assert Path("big/0/big").read_text() == expected

        def is_repaired(first=first, pack=pack):
            has_new_pack = find_packs(cluster, name, first.name)[-1] != pack
            return has_new_pack and show(cluster, name)["scarcity"] is None

        assert eventually(is_repaired)
    assert Path("stdout/0/stdout").read_text() == "right\n"


def test_no_copy_goes_to_an_agent_that_is_kept_for_another_role(cluster):
    kept, _ = (row["id"] for row in json.loads(cluster.run("agents", "--json")))
    cluster.run("agent", "set", kept, "--roles", "other")
    try:
        finish(cluster, "private", "echo secret")
        assert "no other eligible agent" in cluster.run("job", "show", "private", user="ann")
        assert eventually(lambda: len(find_packs(cluster, "private")) == 1)
    finally:
        cluster.run("agent", "set", kept, "--roles", "none")
    assert eventually(lambda: len(find_packs(cluster, "private")) == 2)


def test_one_retry_computes_the_lost_inputs_of_inputs_again(cluster):
    finish(cluster, "first", "echo 1")
    finish(cluster, "second", "cat inputs/first/0/stdout; echo 2", "--input-from", "first")
    finish(cluster, "third", "cat inputs/second/0/stdout; echo 3", "--input-from", "second")
    for name in ("first", "second", "third"):
        for file in find_packs(cluster, name):
            file.unlink()
    assert "retry --lost third" in cluster.run("logs", "third", user="ann", code=1)
    cluster.run("job", "retry", "--lost", "third", user="ann")
    cluster.run("job", "wait", "third", user="ann")
    assert cluster.run("logs", "third", user="ann") == "1\n2\n3\n"


FRAMES = """
mkdir -p frames
step=$(cat ckpt/step 2>/dev/null || echo 0)
while [ $step -lt 20 ]; do
    step=$((step + 1))
    echo $step > frames/$step; echo $step >> metrics.csv; echo step $step; echo $step > ckpt/step
    [ $step != 12 ] || exit 1
done
"""


def test_a_resumed_instance_keeps_what_it_has_written(cluster):
    finish(cluster, "render", FRAMES, "--checkpoint", "ckpt", "--retries", "1")
    cluster.run("job", "fetch", "render", user="ann")
    steps = [str(step) for step in range(1, 21)]
    assert sorted(os.listdir("render/0/frames"), key=int) == steps
    assert Path("render/0/metrics.csv").read_text().split() == steps
    assert cluster.run("logs", "render", user="ann").splitlines() == [f"step {n}" for n in steps]


def test_the_files_of_a_failed_job_outlive_its_agent_and_arrive_as_written(cluster):
    script = "echo best > best.pt; chmod 600 best.pt; mkdir empty; exit 3"
    cluster.run("submit", "--name", "fit", "--retries", "0", "--", "sh", "-c", script, user="ann")
    cluster.run("job", "wait", "fit", user="ann", code=3)
    victim = machine_of(cluster, show(cluster, "fit")["failures"][0]["agent_id"])
    cluster.kill(victim, "agent")
    try:
        cluster.run("job", "fetch", "fit", user="ann", code=1)
        cluster.run("job", "fetch", "fit", "--partial", user="ann")
    finally:
        cluster.revive(victim, "agent")
    assert Path("fit/0/best.pt").read_text() == "best\n"
    assert Path("fit/0/best.pt").stat().st_mode & 0o777 == 0o600
    assert Path("fit/0/empty").is_dir()


def test_input_reaches_each_agent_once_and_no_reader_changes_it_for_another(cluster):
    def count_fetched_bytes():
        series = "trimast_agent_fetch_bytes_total"
        machines = cluster.machines[1:]
        return sum(read_agent_counter(cluster, "admin", each, series) for each in machines)

    finish(cluster, "table", "head -c 1000000 /dev/zero > data")
    before = count_fetched_bytes()
    reader = "wc -c < inputs/table/0/data; echo more >> inputs/table/0/data"
    finish(cluster, "readers", reader, "--count", "8", "--input-from", "table")
    assert cluster.run("logs", "readers", user="ann").split() == 8 * ["1000000"]
    assert 1_000_000 <= count_fetched_bytes() - before < 2_100_000


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, 2])
def test_no_result_is_lost_while_agents_and_leaders_are_killed(seed):
    choices = random.Random(seed)
    with ExitStack() as stack:
        cluster = start_cluster(stack, agents=5, masters=3)
        cluster.run("config", "set", "agent_timeout_ms", "5s")
        names = []
        for number in range(3):
            names.append(name := f"array-{number}")
            options = ("--name", name, "--count", "40", "--cpus", "0.5", "--lost-after", "3s")
            cluster.run("submit", *options, "--", "sh", "-c", f"sleep 0.1; {WRITER}", user="ann")
            done = choices.choice((1, 20, 40))
            assert eventually(
                lambda name=name, done=done: show(cluster, name)["job"]["done"] >= done
            )
            victim = machine_of(
                cluster, choices.choice(show(cluster, name)["successes"])["agent_id"]
            )
            os.kill(cluster.pid(victim, "agent"), signal.SIGKILL)
            for directory in ("slaves", "packs"):
                shutil.rmtree(victim / "agent/data" / directory, ignore_errors=True)
            if choices.random() < 0.7:
                cluster.restart_leader()
            cluster.run("job", "wait", name, user="ann")
            assert eventually(lambda: is_every_result_twice(cluster, names), within_s=120)
        for name in names:
            cluster.run("job", "fetch", name, user="ann")
            check_written(name, 40)


def is_every_result_twice(cluster, names):
    rows = json.loads(cluster.run("agents", "--json"))
    connected = {row["id"] for row in rows if row["state"] == "active"}
    for name in names:
        path = f"master {cluster.address(cluster.leader())}:5050 /v1/jobs/{name}/outputs"
        for location in json.loads(response_to(cluster, "ann", path)[1])["locations"]:
            holders = {row["agent_id"] for row in (location, *location["other_holders"])}
            if len(holders & connected) < 2:
                return False
    return True
