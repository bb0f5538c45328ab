"""Second copies yield to work, on two agents with small disks where nobody fetches."""

import json
import random
import sys
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from tests.harness.faults.dead_machine import kill_tasks_under
from tests.harness.faults.small_disks import needs_small_disks, small_disk
from trimast.model.units import MIB

pytestmark = [needs_small_disks, pytest.mark.timeout(900)]

DISK_MIB = 128
BUSY_DATABASE = """
import os, sqlite3, time
database = sqlite3.connect("ckpt/state.db")
database.execute("create table if not exists steps (data blob)")
if database.execute("select count(*) from steps").fetchone()[0]:
    raise SystemExit(database.execute("pragma integrity_check").fetchone()[0] != "ok")
database.execute("insert into steps values (?)", (os.urandom(20_000_000),))
database.execute("insert into steps values (0)")
while True:
    database.execute("update steps set data = random() where rowid = 2")
    database.commit()
    time.sleep(0.002)
"""


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        for number in (2, 3):
            stack.enter_context(small_disk(directory / f"machine-{number}/agent/data", DISK_MIB))
        cluster = stack.enter_context(closing(JoinedCluster(directory, in_process=True)))
        cluster.agent_settings |= {"disk_reserve_bytes": 2 * MIB, "resources": "cpus:1;mem:1024"}
        _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        for _ in range(2):
            cluster.set_up("join", for_agents)
        yield cluster


def show(cluster, name):
    return json.loads(cluster.run("job", "show", name, "--json"))


def assert_done(cluster, name, within_s=180):
    has_ended = eventually(lambda: show(cluster, name)["job"]["ended_at_ms"], within_s, every_s=0.5)
    assert has_ended, cluster.run("explain", "job", name)
    assert show(cluster, name)["job"]["state"] == "done", cluster.run("job", "attempts", name)


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in (1, 2, 3))])
def test_every_job_whose_first_copies_fit_finishes(cluster, seed):
    choices = random.Random(seed)
    sizes = {}
    left_mib = int(1.4 * DISK_MIB)
    while left_mib > 12:
        size_mib = choices.randint(1, 4)
        count = min(choices.randint(5, 30), left_mib // size_mib)
        left_mib -= count * size_mib
        name = f"job-{len(sizes)}"
        sizes[name] = count * [size_mib * MIB]
        script = f"head -c {size_mib}M /dev/zero > data; sleep 0.5"
        options = ("--name", name, "--count", str(count), "--cpus", "1")
        cluster.run("submit", *options, "--", "sh", "-c", script)
        assert_done(cluster, name)
    for name, expected in sizes.items():
        cluster.run("job", "fetch", name)
        assert [file.stat().st_size for file in Path(name).glob("*/data")] == expected


@pytest.mark.long
def test_the_copies_of_a_checkpoint_do_not_kill_its_job(cluster):
    save = "head -c 22M /dev/urandom > ckpt/new; mv ckpt/new ckpt/state; sleep 21"
    script = f"for _ in 1 2 3 4 5; do {save}; done"
    options = ("--name", "fit", "--checkpoint", "ckpt", "--retries", "0")
    cluster.run("submit", *options, "--", "sh", "-c", script)
    assert_done(cluster, "fit", within_s=300)


@pytest.mark.long
def test_a_busy_database_is_copied_intact(cluster):
    options = ("--name", "db", "--checkpoint", "ckpt")
    cluster.run("submit", *options, "--", sys.executable, "-c", BUSY_DATABASE)

    def count_holders():
        return (show(cluster, "db")["instances"][0]["checkpoint"] or {}).get("holders")

    has_copies = eventually(lambda: count_holders() == 2, 90, every_s=1, retry_on=(IndexError,))
    assert has_copies, cluster.run("job", "show", "db")
    [machine] = (each for each in cluster.machines if any(each.glob("agent/data/slaves/**/*.db")))
    agent_id = show(cluster, "db")["instances"][0]["agent_id"]
    cluster.kill(machine, "agent")
    kill_tasks_under(machine)
    assert eventually(lambda: "unreachable" in cluster.run("agents"), 120, every_s=1)
    cluster.run("agent", "remove", agent_id)
    assert_done(cluster, "db")
