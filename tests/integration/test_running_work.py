"""Running work survives its machine, and never has two writers. All settings are defaults."""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import chdir, closing
from itertools import groupby
from pathlib import Path

import pytest

from tests.harness.cluster.firewall import behind_firewall
from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.conditions import eventually
from tests.harness.faults.dead_machine import kill_tasks_under

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

SAVER = """
step=$(cat ckpt/step 2>/dev/null || echo 0)
echo "$TRIMAST_JOB.$TRIMAST_TASK_NUMBER resumes at $step"
[ "$step" = 0 ] || exit 0
head -c 3000000 /dev/urandom >ckpt/base
while :; do
    step=$((step + 1))
    [ "$TRIMAST_TASK_NUMBER" != 0 ] || { echo $step >ckpt/new; mv ckpt/new ckpt/step; }
    echo $step >>ckpt/log.$TRIMAST_TASK_NUMBER
    sleep $1
done
"""
"""Only instance 0 saves its step. An attempt that finds a step succeeds at once."""
WRITER = """
trap 'echo $TRIMAST_ATTEMPT >>$TRIMAST_JOB; exit' TERM
while :; do echo $TRIMAST_ATTEMPT >>$TRIMAST_JOB; sleep 0.05; done
"""


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[JoinedCluster]:
    monkeypatch.chdir(tmp_path)
    with closing(JoinedCluster(tmp_path)) as cluster:
        cluster.agent_settings["resources"] = "cpus:4;mem:4096"
        yield cluster


def find_copies(cluster: JoinedCluster, name: str) -> list[dict[str, int]]:
    instances = json.loads(cluster.run("job", "show", name, "--json"))["instances"]
    return [instance["checkpoint"] or {"holders": 0} for instance in instances]


def await_holders(cluster: JoinedCluster, name: str, count: int) -> None:
    def is_copied() -> bool:
        return {copy["holders"] for copy in find_copies(cluster, name)} == {count}

    assert eventually(is_copied, 120, every_s=1), cluster.run("job", "show", name)


def cut_power(cluster: JoinedCluster, machine: Path) -> None:
    cluster.kill(machine, "agent")
    kill_tasks_under(machine)


def is_done(cluster: JoinedCluster, name: str) -> bool:
    return bool(json.loads(cluster.run("job", "show", name, "--json"))["job"]["state"] == "done")


def assert_resumed(cluster: JoinedCluster, name: str, count: int = 1) -> None:
    assert eventually(lambda: is_done(cluster, name), 400, every_s=1), cluster.run(
        "job", "show", name
    )
    steps = {cluster.run("logs", f"{name}.{number}").split()[-1] for number in range(count)}
    assert len(steps) == 1
    assert steps != {"0"}


def test_jobs_and_gangs_resume_from_their_copies_when_a_machine_dies(
    cluster: JoinedCluster,
) -> None:
    cluster.set_up("init", "--cluster", "prod")
    cluster.set_up("join", cluster.token("agent"))
    options = ("--checkpoint", "ckpt", "--cpus", "0.1", "--mem", "64")
    jobs = {"quiet": "5", "restless": "0.2", "moved": "5"}
    for name, pause_s in jobs.items():
        cluster.run("submit", "--name", name, *options, "--", "sh", "-c", SAVER, "sh", pause_s)
    await_holders(cluster, "quiet", 1)
    cluster.set_up("join", cluster.token("agent"))
    gang = ("--count", "2", "--gang", "--max-per-agent", "1")
    cluster.run("submit", "--name", "gang", *options, *gang, "--", "sh", "-c", SAVER, "sh", "0.5")
    for name in (*jobs, "gang"):
        await_holders(cluster, name, 2)
    assert "ago, on 2 agents" in cluster.run("job", "show", "quiet")
    cluster.set_up("join", cluster.token("agent"))

    cut_power(cluster, cluster.machines[1])
    cluster.run("job", "move", "moved")
    assert_resumed(cluster, "moved")
    assert not is_done(cluster, "quiet")
    for name in jobs:
        assert_resumed(cluster, name)
    assert_resumed(cluster, "gang", count=2)


def test_a_single_agent_resumes_from_its_copy_after_a_reboot(cluster: JoinedCluster) -> None:
    cluster.set_up("init", "--cluster", "prod")
    cluster.set_up("join", cluster.token("agent"))
    saver = ("--checkpoint", "ckpt", "--", "sh", "-c", SAVER, "sh", "5")
    cluster.run("submit", "--name", "fit", *saver)
    await_holders(cluster, "fit", 1)
    machine = cluster.machines[1]
    cut_power(cluster, machine)
    for raw in list(machine.glob("agent/*/slaves/**/runs/[0-9]*/ckpt")):
        shutil.rmtree(raw)  # A power cut may leave anything there.
        raw.touch()
    cluster.revive(machine, "agent")
    assert_resumed(cluster, "fit")


def test_job_show_says_why_there_is_no_copy(cluster: JoinedCluster) -> None:
    cluster.set_up("init", "--cluster", "prod")
    cluster.set_up("join", cluster.token("agent"))
    script = "touch ckpt/state; while :; do head -c 99 /dev/urandom 1<>ckpt/state; done"
    cluster.run("submit", "--name", "fit", "--checkpoint", "ckpt", "--", "sh", "-c", script)
    # A busy machine may stop the writer for long enough to let a copy through.
    reason = "because its files change faster than they can be copied"
    assert eventually(lambda: reason in cluster.run("job", "show", "fit"), 180, every_s=2)


def drop_packets(group: int, direction: str, action: str = "-A") -> None:
    """Drop one direction of the connections that the processes of a Unix group have opened."""
    rule = ("-m", "connmark", "--mark", str(group), "-m", "conntrack", "--ctdir", direction)
    subprocess.run(["iptables", action, "INPUT", *rule, "-j", "DROP"], check=True)


def read_writers(cluster: JoinedCluster, name: str) -> list[str]:
    path = cluster.directory / name
    rows = path.read_text().split() if path.exists() else []
    return [attempt for attempt, _ in groupby(rows)]


def disturb_writers(cluster: JoinedCluster) -> None:
    cuts = {"outward": ["ORIGINAL"], "inward": ["REPLY"], "both": ["ORIGINAL", "REPLY"]}
    groups = {name: 61_000 + number for number, name in enumerate([*cuts, "stalled"])}
    cluster.set_up("init", "--cluster", "prod")
    for _ in range(2):
        cluster.set_up("join", cluster.token("master"))
    cluster.agent_settings["resources"] = "cpus:1;mem:1024"
    for name, group in groups.items():
        owner = ("-m", "owner", "--gid-owner", str(group))
        mark = ("-j", "CONNMARK", "--set-mark", str(group))
        subprocess.run(["iptables", "-A", "OUTPUT", *owner, *mark], check=True)
        cluster.through = ("setpriv", "--regid", str(group), "--keep-groups")
        cluster.set_up("join", cluster.token("agent"))
        options = ("--name", name, "--cwd", str(cluster.directory), "--cpus", "1", "--mem", "64")
        cluster.run("submit", *options, "--", "sh", "-c", WRITER)
        assert eventually((cluster.directory / name).exists)
    stalled = cluster.pid(cluster.machines[-1], "agent")
    cluster.through = ()
    cluster.agent_settings["resources"] = "cpus:4;mem:4096"
    cluster.set_up("join", cluster.token("agent"))

    rules = [(groups[name], direction) for name in cuts for direction in cuts[name]]
    for rule in rules:
        drop_packets(*rule)
    os.kill(stalled, signal.SIGSTOP)
    try:
        assert eventually(lambda: cluster.run("agents").count("unreachable") == 4, 90, every_s=1)
        cluster.restart_leader()
        assert eventually(lambda: all("1" in read_writers(cluster, name) for name in groups), 300)
    finally:
        os.kill(stalled, signal.SIGCONT)
    for rule in rules:
        drop_packets(*rule, "-D")

    def are_given_up_attempts_gone() -> bool:
        return sum(agent["tasks"] for agent in json.loads(cluster.run("agents", "--json"))) == 4

    assert eventually(are_given_up_attempts_gone, 180, every_s=1)
    assert [read_writers(cluster, name) for name in groups] == [["0", "1"]] * 4


@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("iptables"), reason="needs a firewall")
def test_no_cut_stall_or_failover_lets_two_attempts_write_at_once(cluster: JoinedCluster) -> None:
    with behind_firewall([]) as network:
        network.submit(disturb_writers, cluster).result()


def test_a_slurm_script_that_requeues_itself_continues_without_a_retry(
    cluster: JoinedCluster,
) -> None:
    cluster.set_up("init", "--cluster", "prod")
    cluster.set_up("join", cluster.token("agent"))
    project = cluster.make_project_directory()
    (project / "fit.slurm").write_text(
        "#!/bin/bash\n#SBATCH --time=1 --signal=B:USR1@58 --mem=64\n"
        '[ "$(cat ckpt/count)" != xx ] || { echo finished at 2; exit; }\n'
        "trap 'printf x >>ckpt/count; scontrol requeue $SLURM_JOB_ID' USR1\n"
        "while :; do sleep 0.1; done\n"
    )
    with chdir(project):
        cluster.run("submit", "--name", "fit", "--checkpoint", "ckpt", "fit.slurm")
    assert_resumed(cluster, "fit")
    attempts = json.loads(cluster.run("job", "attempts", "fit", "--json"))
    assert [attempt["reason"] for attempt in attempts] == ["requeued", "requeued", "exited"]


def test_a_drain_ends_a_task_that_ignores_its_signal(cluster: JoinedCluster) -> None:
    cluster.set_up("init", "--cluster", "prod")
    cluster.set_up("join", cluster.token("agent"))
    script = "trap '' TERM; touch $0; sleep 3600"
    started = cluster.directory / "started"
    options = ("--name", "deaf", "--kill-grace", "365d")
    with cluster.begin("submit", *options, "--", "sh", "-c", script, str(started)) as submission:
        assert "365d is shortened to 15m" in submission.communicate()[1]
    assert eventually(started.exists)
    [agent] = json.loads(cluster.run("agents", "--json"))
    cluster.run("agent", "drain", agent["id"], "--deadline", "1h")
    assert "ends within" in cluster.run("job", "show", "deaf")
    cluster.run("agent", "drain", agent["id"], "--deadline", "2s", "--wait", timeout_s=300)
