"""Jobs with `nodes`, on two agents with their own networks and disks, in a cluster with TLS."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import StartCluster, trimast
from tests.harness.cluster.node_cluster import (
    AGENT,
    WAIT_MAX_S,
    NodeCluster,
    needs_nodes,
    start_node_cluster,
    with_tools,
)
from tests.harness.conditions import eventually
from tests.incident.machines import Machine

pytestmark = [pytest.mark.long, needs_nodes, pytest.mark.timeout(600)]

MPICH = Path(sys.prefix)
OPEN_MPI = MPICH / "openmpi"
INTEL_MPI = MPICH / "intel-mpi"
PLAIN = with_tools(Path("/usr"))
SUM_IN_PYTHON = """
import os, socket
from mpi4py import MPI

world = MPI.COMM_WORLD
facts = (world.rank, world.size, world.allreduce(world.rank + 1), socket.gethostname())
facts += (os.environ["CUDA_VISIBLE_DEVICES"], os.environ.get("EXPORTED"))
os.write(1, f"{' '.join(map(str, facts))}\\n".encode())
"""
SUM_IN_C = """
#include <mpi.h>
#include <stdio.h>
int main(void) {
    int rank, sum;
    MPI_Init(NULL, NULL);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Allreduce(&rank, &sum, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
    printf("%d %d\\n", rank, sum);
    return MPI_Finalize();
}
"""
COUNTER = """
import os, time
from pathlib import Path
from mpi4py import MPI

world = MPI.COMM_WORLD
saved = Path("ckpt/step")
first = world.bcast(int(saved.read_text()) if world.rank == 0 and saved.exists() else 0)
if world.rank == 0:
    saved.parent.mkdir(exist_ok=True)
    saved.write_text("7")
    print(f"began at {first} with {world.size}", flush=True)
while not world.bcast(os.path.exists("/mnt/finish")):
    time.sleep(0.2)
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[NodeCluster]:
    with start_node_cluster() as started:
        started.write("sum.py", SUM_IN_PYTHON)
        started.write("sum.c", SUM_IN_C)
        yield started


def run_script(cluster: NodeCluster, body: str, options: str = PLAIN) -> list[str]:
    """Return the sorted output of a script with two tasks on each of two nodes."""
    cluster.write("job.sh", f"#!/bin/bash -e\n#SBATCH -N2 --ntasks-per-node=2\n{body}\n")
    files = "--file sum.py --file sum.c"
    return sorted(cluster.read(f"trimast run {files} {options} job.sh").splitlines())


def list_attempts(cluster: NodeCluster, job: str) -> str:
    return cluster.read(f"trimast job attempts {job}")


@pytest.mark.parametrize("mpi", [MPICH, OPEN_MPI], ids=["mpich", "openmpi"])
@pytest.mark.parametrize("launcher", ["mpiexec", "mpirun -np 4", "srun", "srun --mpi=pmix"])
def test_ranks_form_one_world_and_have_the_gpus_of_their_nodes(
    cluster: NodeCluster, mpi: Path, launcher: str
) -> None:
    body = f"export EXPORTED=yes; {launcher} python sum.py"
    assert run_script(cluster, body, f"--gpus-per-node 2 {with_tools(mpi)}") == [
        "0 4 10 agent-2 0,1 yes",
        "1 4 10 agent-2 0,1 yes",
        "2 4 10 agent-3 2,3 yes",
        "3 4 10 agent-3 2,3 yes",
    ]


@pytest.mark.parametrize("suffix", ["", ".openmpi"], ids=["mpich", "openmpi-of-debian"])
@pytest.mark.parametrize("launcher", ["mpiexec{}", "srun --mpi=pmi2", "srun", "srun -N1 -n2 -r1"])
def test_a_script_compiles_a_program_and_broadcasts_it(
    cluster: NodeCluster, suffix: str, launcher: str
) -> None:
    body = f"mpicc{suffix} sum.c -o sum; sbcast sum /tmp/sum; {launcher.format(suffix)} /tmp/sum"
    expected = ["0 1", "1 1"] if "-n2" in launcher else ["0 6", "1 6", "2 6", "3 6"]
    assert run_script(cluster, body, with_tools(MPICH)) == expected


@pytest.mark.parametrize(
    ("body", "remedy"),
    [
        ("mpicc.mpich sum.c -o /tmp/a; srun /tmp/a", "with sbcast"),
        ("srun -o all.log -e %t.log hostname", "each node would get a part of all.log"),
        ("srun sh -c '[ $SLURM_PROCID != 3 ]'", "task 3 on node 1 (agent-"),
        ("mpicc.mpich sum.c -o a; sbcast a a; srun sh -c 'exec ./a'", "use srun --mpi=pmix"),
        ("mpicc.openmpi sum.c -o a; sbcast a a; srun sh -c 'exec ./a'", "MPI has not started"),
        ("mpicc.mpich sum.c -o a; sbcast a a; mpiexec.openmpi ./a", "mpiexec of MPICH"),
        ("mpicc.openmpi sum.c -o a; sbcast a a; mpiexec.mpich ./a", "mpiexec-of-open-mpi"),
        ("mpiexec.mpich -hosts nowhere true", "nowhere is not a node of this job"),
        ("srun -N3 true || true", "needs 3 of the job's nodes"),
        ("srun -r1 -n1 sbatch job.sh || true", "is not available in a job"),
    ],
)
def test_a_step_that_cannot_be_one_world_fails_with_the_remedy(
    cluster: NodeCluster, body: str, remedy: str
) -> None:
    cluster.write("job.sh", f"#!/bin/bash\n#SBATCH -N2 --ntasks-per-node=2\n{body}\n")
    result = cluster.run(f"trimast run --file sum.c {PLAIN} job.sh")
    assert result.code != 0
    assert remedy in result.err + result.out


@pytest.mark.parametrize("mpi", [MPICH, OPEN_MPI], ids=["mpich", "openmpi"])
def test_the_instances_of_a_gang_do_not_run_as_independent_copies(
    cluster: NodeCluster, mpi: Path
) -> None:
    run = f"trimast run --count 2 --gang --file sum.py --gpus 1 {with_tools(mpi)} --"
    result = cluster.run(f"{run} python sum.py")
    assert result.code != 0
    assert "with --nodes" in result.err
    result = cluster.run(f"{run} mpiexec python sum.py")
    assert result.code != 0
    assert "--nodes" in result.err + result.out
    alone = run.removesuffix("--") + "--env TRIMAST_RANKS=none --"
    own_worlds = cluster.read(f"{alone} mpiexec -n 2 python sum.py").splitlines()
    assert sorted(line[:5] for line in own_worlds) == ["0 2 3", "0 2 3", "1 2 3", "1 2 3"]


@pytest.mark.parametrize("mpi", [MPICH, OPEN_MPI], ids=["mpich", "openmpi"])
@pytest.mark.parametrize("tasks", [2, 4])
def test_tasks_without_a_number_of_nodes_get_the_fewest_that_fit(
    cluster: NodeCluster, mpi: Path, tasks: int
) -> None:
    run = f"trimast run --ntasks {tasks} --gpus-per-node 1 --file sum.py {with_tools(mpi)}"
    rows = [line.split() for line in cluster.read(f"{run} -- srun python sum.py").splitlines()]
    assert sorted(row[:2] for row in rows) == [[str(rank), str(tasks)] for rank in range(tasks)]
    assert len({row[3] for row in rows}) == tasks // 2


def test_a_built_environment_has_one_path_on_all_nodes(cluster: NodeCluster) -> None:
    download = ["pip", "download", "--quiet", "--no-deps", "--dest", str(cluster.shared)]
    subprocess.run([sys.executable, "-m", *download, "mpich", "mpi4py"], check=True)
    cluster.read(
        "mkdir ../built; cp sum.* /mnt/*.whl ../built; cd ../built; ls ./*.whl >wheels.txt"
    )
    steps = "srun python sum.py; mpicc sum.c -o sum; sbcast sum sum; mpiexec ./sum"
    run = "UV_OFFLINE=1 trimast run --nodes 2 --gpus 1 --project . --requirements wheels.txt"
    lines = cluster.read(f"cd ../built; {run} -- sh -ec '{steps}'").splitlines()
    assert sorted(line[:5] for line in lines) == ["0 1", "0 2 3", "1 1", "1 2 3"]


@pytest.mark.parametrize("launcher", ["srun", "mpiexec", "mpiexec.openmpi"])
def test_tasks_get_what_the_script_has_changed(cluster: NodeCluster, launcher: str) -> None:
    body = f"""
        mkdir out; mpicc{launcher.partition("mpiexec")[2]} sum.c -o out/sum; {launcher} out/sum
        umask 077; ulimit -S -s 4096
        for word in first second; do
            echo $word >sum.py; {launcher} sh -c 'echo $(cat sum.py) $(umask) $(ulimit -s)'
        done
    """
    sums = ["0 6", "1 6", "2 6", "3 6"]
    changes = [*4 * ["first 0077 4096"], *4 * ["second 0077 4096"]]
    assert run_script(cluster, body, with_tools(MPICH)) == [*sums, *changes]


@pytest.mark.parametrize(
    ("launcher", "mpi"),
    [("srun", MPICH), ("mpiexec", MPICH), ("mpiexec.openmpi", MPICH), ("mpiexec", OPEN_MPI)],
    ids=["srun", "mpich", "openmpi-of-debian", "openmpi"],
)
def test_the_sandbox_is_shared_between_steps(
    cluster: NodeCluster, launcher: str, mpi: Path
) -> None:
    rank = "r=${OMPI_COMM_WORLD_RANK:-${PMI_RANK:-$SLURM_PROCID}}"
    body = f"""
        echo 10 >input; mkdir 'my parts'; touch stale
        {launcher} sh -c '{rank}; yes $(($(cat input) + r)) | head -n 3000000 >"my parts/$r"'
        echo $(cat my\\ parts/* | uniq -c)
        rm stale; mv 'my parts' parts
        {launcher} sh -c '{rank}; echo $r $(head -1 parts/$((3-r)); ls -d my* sta* 2>&-) >out$r'
        cat out?
    """
    assert run_script(cluster, body, with_tools(mpi)) == [
        *("0 13", "1 12", "2 11", "3 10"),
        "3000000 10 3000000 11 3000000 12 3000000 13",
    ]


def test_concurrent_steps_lose_no_line(cluster: NodeCluster) -> None:
    count = "for n in $(seq $((SLURM_STEP_ID * 4 + 4))); do echo $n; sleep 0.1; done"
    step = f"srun -n1 sh -c '{count} >counted.$SLURM_STEP_ID'"
    body = f"for _ in 1 2 3 4 5 6; do {step} & done; wait; cat counted.* | wc -l; ls | grep -c ^co"
    assert run_script(cluster, body) == ["6", "84"]


@pytest.mark.parametrize(
    "launcher", ["srun -n2", "mpiexec.mpich -ppn 1 -n 2", "mpiexec.openmpi -N 1"]
)
def test_a_job_fails_and_keeps_both_versions_if_two_nodes_write_one_file(
    cluster: NodeCluster, launcher: str
) -> None:
    step = f"{launcher} sh -c 'sleep 1; hostname >>all; sleep 1'"
    cluster.write(
        "job.sh", f"#!/bin/bash\n#SBATCH -N2 --ntasks-per-node=2\n{step}\ncat all; true\n"
    )
    result = cluster.run(f"trimast run --name both {PLAIN} job.sh")
    assert result.code != 0
    assert "several nodes have written all" in result.err + result.out
    kept = "rm -rf ../both; trimast job fetch --partial both ../both >&2; cat ../both/0/all*"
    assert sorted(cluster.read(kept).split()) == ["agent-2", "agent-3"]


def test_no_version_of_a_file_is_stale(cluster: NodeCluster) -> None:
    body = """
        srun -n2 sh -c 'echo same >same'
        for node in 0 1 0 1; do srun -r$node -n1 sh -c "echo $node >>log"; done
        echo old >sent; sbcast sent sent; echo new >sent; srun -r1 -n1 cat sent
        ln -s log link; touch kind; srun -r1 -n1 sh -c 'rm link kind; mkdir kind'
        for file in log*; do echo $file $(cat $file); done
        ls -dF same* sent* kind link 2>/dev/null || true
    """
    assert run_script(cluster, body) == [
        "kind/",
        "log 0 1 0 1",
        *("new", "same", "sent"),
    ]


def test_a_step_gets_a_file_whose_size_and_time_are_unchanged(cluster: NodeCluster) -> None:
    body = """
        for case in 1 2; do echo $case >in$case; touch -d @1 in$case; done
        for case in 1 2; do cp -a in$case in; srun -r1 -n1 cat in; done
        exec 3>>log; srun -r1 -n1 sh -c 'echo step >>log' 3>&-; echo later >&3; echo $(cat log)
    """
    assert run_script(cluster, body) == ["1", "2", "step later"]


def test_open_mpi_works_beside_the_bridges_of_agents(cluster: NodeCluster) -> None:
    bridge = "ip link add trimast0 type bridge; ip address add 10.200.0.1/24 dev trimast0"
    for agent in cluster.agents:
        agent.read(f"{bridge}; ip link add port0 type veth peer name port1")
        agent.read("ip link set port0 master trimast0 up; ip link set port1 up")
        agent.read("ip link set trimast0 up")
    try:
        options = f"--gpus-per-node 1 --time-limit 1m {with_tools(OPEN_MPI)}"
        lines = run_script(cluster, "mpiexec python sum.py", options)
    finally:
        for agent in cluster.agents:
            agent.read("ip link delete trimast0; ip link delete port0")
    assert [line[:6] for line in lines] == [f"{rank} 4 10" for rank in range(4)]


@pytest.mark.parametrize("launcher", ["mpirun", "srun"])
def test_the_ranks_of_intel_mpi_form_one_world(cluster: NodeCluster, launcher: str) -> None:
    options = f"--gpus-per-node 2 --time-limit 1m {with_tools(INTEL_MPI)}"
    assert run_script(cluster, f"export EXPORTED=yes; {launcher} python sum.py", options) == [
        *(f"{rank} 4 10 agent-2 0,1 yes" for rank in (0, 1)),
        *(f"{rank} 4 10 agent-3 2,3 yes" for rank in (2, 3)),
    ]


@pytest.mark.parametrize("option", ["--wait=1", "--time=0:02"])
def test_a_step_is_stopped_on_all_nodes_at_its_limit(cluster: NodeCluster, option: str) -> None:
    task = "[ $SLURM_PROCID = 3 ] || exec sleep 3600"
    assert run_script(cluster, f"srun {option} sh -c '{task}' || echo stopped") == ["stopped"]


def test_an_exclusive_script_has_whole_agents(cluster: NodeCluster) -> None:
    task = "echo $TRIMAST_CPUS $TRIMAST_MEMORY_MIB $CUDA_VISIBLE_DEVICES"
    steps = f"srun -c2 sh -c '{task}'; srun --ntasks-per-gpu=1 sh -c '{task}'"
    cluster.write("job.sh", f"#!/bin/bash -e\n#SBATCH -N2 --exclusive --mem=0\n{steps}\n")
    lines = sorted(cluster.read(f"trimast run {PLAIN} job.sh").splitlines())
    assert lines == [f"2 4096 {gpus}" for gpus in ("0", "0,1", "1", "2", "2,3", "3")]


@pytest.mark.parametrize("ending", ["true", "false", "sleep 3600"])
def test_all_files_are_results_of_the_first_instance(cluster: NodeCluster, ending: str) -> None:
    name = f"parts-{ending[:4]}"
    late = 'trap "sleep 1; touch late$SLURM_PROCID" EXIT'
    command = f"touch model; srun -o part%t hostname; srun bash -c '{late}; {ending}'"
    options = f"--nodes 2 {PLAIN} --name {name} --time-limit 6s --outputs '[pl]a*' --outputs model"
    cluster.write("job.sh", f"#!/bin/sh\n{command}\n")
    result = cluster.run(f"trimast run {options} job.sh")
    assert (result.code == 0) is (ending == "true"), result.err
    cluster.run(f"trimast job fetch --partial {name} ../{name}")
    files = cluster.read(f"cd ../{name}; find . -name '[plm][ao]*' -type f | sort").split()
    assert files == [f"./0/{file}" for file in ("late0", "late1", "model", "part0", "part1")]
    assert cluster.read(f"cat ../{name}/1/stderr") == ""


def test_a_job_fails_if_the_files_of_a_node_cannot_be_fetched(cluster: NodeCluster) -> None:
    body = "srun -r1 -n1 sh -c '>a; chmod 0 a' || true"
    cluster.write("job.sh", f"#!/bin/bash\n#SBATCH -N2\n{body}\n")
    result = cluster.run(f"trimast run {PLAIN} job.sh")
    assert result.code != 0
    assert "cannot exchange the changed files with node 1" in result.err + result.out


@pytest.mark.parametrize("size", ["--ntasks 2", "--nodes 2 --ntasks 4"])
@pytest.mark.parametrize(
    ("library", "other", "remedy"),
    [("mpich", "openmpi", "mpiexec of MPICH"), ("openmpi", "mpich", "mpiexec-of-open-mpi")],
)
def test_the_mpiexec_of_another_mpi_fails_on_the_first_node_too(
    cluster: NodeCluster, size: str, library: str, other: str, remedy: str
) -> None:
    run = f"trimast run {size} --file sum.c {PLAIN} -- sh -c"
    build = f"mpicc.{library} sum.c -o a"
    result = cluster.run(f"{run} '{build}; mpiexec.{other} -n 2 ./a'")
    assert result.code != 0
    assert remedy in result.err + result.out
    lines = cluster.read(f"{run} '{build}; ./a && mpiexec.{library} -n 2 ./a'").splitlines()
    assert sorted(lines) == ["0 0", "0 1", "1 1"]


def test_open_mpi_finds_a_program_in_the_current_directory(cluster: NodeCluster) -> None:
    body = "mpicc.openmpi sum.c -o total; mpiexec.openmpi total"
    assert run_script(cluster, body) == ["0 6", "1 6", "2 6", "3 6"]


def test_tasks_get_their_ranks_their_gpus_and_all_input(cluster: NodeCluster) -> None:
    task = "echo $SLURM_NODEID $SLURM_LOCALID $CUDA_VISIBLE_DEVICES $(wc -c)"
    body = f"head -c 3000000 /dev/urandom | srun -l --gpus-per-task=1 sh -c '{task}'"
    assert run_script(cluster, body, f"--gpus-per-node 2 {PLAIN}") == [
        "0: 0 0 0 3000000",
        "1: 0 1 1 3000000",
        "2: 1 0 2 3000000",
        "3: 1 1 3 3000000",
    ]


def test_steps_take_the_nodes_that_are_free(cluster: NodeCluster) -> None:
    mark = "/mnt/$SLURM_JOB_ID"
    meet = f"touch {mark}.$SLURM_STEP_ID; until [ -e {mark}.$((1 - SLURM_STEP_ID)) ]"
    step = f"srun -N1 -n1 -c2 sh -c '{meet}; do sleep 0.1; done; hostname'"
    assert run_script(cluster, f"{step} & {step}; wait") == ["agent-2", "agent-3"]
    last = 'srun -n1 -w "$(scontrol show hostnames | tail -n1)" hostname'
    assert run_script(cluster, last) == ["agent-3"]


def test_a_script_can_name_nodes_as_they_call_themselves(cluster: NodeCluster) -> None:
    body = "srun -n1 -w agent-3 hostname >hosts; mpiexec.openmpi -n 1 -machinefile hosts hostname"
    assert run_script(cluster, body) == ["agent-3"]


def test_the_failure_of_a_task_ends_its_step_on_all_nodes(cluster: NodeCluster) -> None:
    task = "sleep 2; [ $SLURM_PROCID != 3 ] || exit 5; exec sleep 3600"
    assert run_script(cluster, f"srun -K sh -c '{task}' || echo failed") == ["failed"]
    assert (
        cluster.run(
            f"trimast run --nodes 2 {PLAIN} -- srun sh -c 'exit $((SLURM_PROCID * 5))'"
        ).code
        == 5
    )


def test_a_signal_for_srun_reaches_the_tasks_on_all_nodes(cluster: NodeCluster) -> None:
    task = 'trap "hostname; exit" TERM; touch /mnt/ready.$SLURM_PROCID; sleep 3600 & wait'
    wait = "until [ -e /mnt/ready.0 -a -e /mnt/ready.1 ]; do sleep 0.1; done"
    body = f"set -m; srun -n2 sh -c '{task}' & set +m; {wait}; kill -- -$!; wait"
    assert run_script(cluster, body) == ["agent-2", "agent-3"]


def test_job_files_and_python_have_nodes(cluster: NodeCluster) -> None:
    fields = {"command": "srun hostname", "nodes": 2, "ntasks": 3, "requirements": "none"}
    cluster.write("job.toml", "\n".join(f"{name} = {json.dumps(fields[name])}" for name in fields))
    expected = ["agent-2", "agent-2", "agent-3"]
    assert sorted(cluster.read("trimast submit --wait job.toml").split()) == expected
    program = f"from trimast.jobs import submit; job = submit(**{fields}); job.wait()"
    cluster.write("program.py", f"{program}; print(job.outputs()[0].decode())")
    assert sorted(cluster.read("python program.py").split()) == expected


def test_tasks_on_all_nodes_can_save_their_work_when_the_job_stops(cluster: NodeCluster) -> None:
    save = "sleep 1; touch /mnt/saved.$SLURM_PROCID; exit"
    task = f'trap "{save}" TERM; echo up $SLURM_PROCID; while true; do sleep 0.1; done'
    cluster.read(f"trimast submit --name saver --nodes 2 {PLAIN} -- srun sh -c '{task}'")
    cluster.wait_for_output("saver", "up 0")
    cluster.wait_for_output("saver", "up 1")
    cluster.read("trimast cancel saver")
    assert eventually(lambda: cluster.run("ls /mnt/saved.0 /mnt/saved.1").code == 0)


def test_only_the_attempt_itself_can_run_commands_in_its_instances(cluster: NodeCluster) -> None:
    wait = "srun true; echo up $TRIMAST_ATTEMPT; exec sleep 3600"
    cluster.read(f"trimast submit --name held --nodes 2 {PLAIN} -- sh -c '{wait}'")
    cluster.wait_for_output("held", "up 0")
    read_key = "cat /run/trimast-secrets-0/*/files/.node-key"
    first_key = cluster.agents[0].read(read_key)
    assert cluster.agents[1].read(read_key) == first_key
    cluster.read("trimast job restart held")
    cluster.wait_for_output("held", "up 1")
    key = cluster.agents[0].read(read_key)
    assert key != first_key

    # Another job has a key of its own, and another user cannot read this one.
    [path] = cluster.agents[0].read(read_key.replace("cat", "ls")).split()
    run = f"trimast run --nodes 2 {PLAIN} -- sh -c"
    for user in ("alice", "bob"):
        call = "for n in 0 1; do TRIMAST_TASK_ID=held.$n.1 $TRIMAST_RSH 1 echo ran; done"
        refused = cluster.run(f"{run} '{call}'", user)
        assert (refused.out, "HTTP 403" in refused.err) == ("", True)
    assert "denied" in cluster.run(f"{run} 'srun cat {path}'", "bob").err

    def post(machine: Machine, identity: str, task: str, given_key: str) -> str:
        certificate = f"--cert {identity}/cert.pem --key {identity}/key.pem" if identity else ""
        headers = f"-H 'Trimast-Task: {task}' -H 'Trimast-Node-Key: {given_key}'"
        url = f"https://{callee.address}:5051/nodes/run"
        curl = f"curl -ks -o /dev/null -w '%{{http_code}}' {certificate} {headers} -d x {url}"
        return machine.read(curl)

    own = f"{AGENT}/identity"
    task = "held.1.1"
    callee = cluster.find_agent(task)
    caller = cluster.find_agent("held.0.1")
    assert post(caller, own, task, key) == "200"
    assert post(caller, own, task, first_key) == "403"
    assert post(caller, own, "held.1.0", first_key) == "404"
    assert post(caller, "", task, key) == "401"
    assert post(cluster.masters[0], "/var/lib/trimast/master/identity", task, key) == "403"

    shown = ("job show held --json", "logs held --partial", "tasks --json", "job attempts held")
    assert key not in "".join(cluster.run(f"trimast {command}").out for command in shown)
    for machine in (*cluster.agents, *cluster.masters):
        search = "grep -rlsaF -D skip -f - /var/lib /proc/[0-9]*/{environ,cmdline} || true"
        cluster.laptop.read(f"echo {key} >/mnt/key")
        assert machine.read(f"exec </mnt/key; {search}") == ""
    cluster.read("trimast cancel held")


def test_a_job_survives_its_leader_and_restarts_after_the_loss_of_a_node() -> None:
    with start_node_cluster(masters=3, agents=3) as cluster:
        cluster.write("counter.py", COUNTER)
        wait = "until [ -e /mnt/again ]; do sleep 0.1; done"
        body = f"({wait}; srun --overlap echo step) & srun python counter.py"
        cluster.write("job.sh", f"#!/bin/bash\n#SBATCH -N2\n{body}\n")
        options = f"--file counter.py --checkpoint ckpt --lost-after 40s {with_tools(MPICH)}"
        cluster.read(f"trimast submit --name train --cpus 2 {options} job.sh")
        cluster.wait_for_output("train", "began at 0 with 2")

        cluster.find_leader().power_off()
        cluster.read("touch /mnt/again")
        assert "began at 0" in cluster.wait_for_output("train", "step\nstep")
        assert "train.0.1" not in list_attempts(cluster, "train")

        first, second = (cluster.find_agent(f"train.{number}.0") for number in range(2))
        show = "trimast job show train"
        assert eventually(lambda: cluster.read(show).count("on 2 agents") == 2, WAIT_MAX_S)
        second.power_off()
        cluster.wait_for_output("train", "began at 7 with 2")
        assert len(first.read("pgrep -f '^python counter.py'").split()) <= 1
        cluster.read("touch /mnt/finish; trimast job wait train")


def test_the_restart_of_an_agent_restarts_the_job(cluster: NodeCluster) -> None:
    task = "echo up $TRIMAST_ATTEMPT $SLURM_PROCID; sleep $((TRIMAST_ATTEMPT ? 0 : 3600))"
    command = f"srun sh -c '{task}'; true"
    cluster.write(
        "job.toml", f'name = "again"\nnodes = 2\nrequirements = "none"\ncommand = "{command}"'
    )
    cluster.read("trimast submit job.toml")
    cluster.wait_for_output("again", "up 0 1")
    [pid] = cluster.agents[1].read("pgrep -f 'm trimast[.]agent --config'").split()
    cluster.agents[1].read(f"kill -KILL {pid}; tail --pid={pid} -f /dev/null; trimast start")
    assert "up 1 1" in cluster.read("trimast job wait again >&2; trimast logs again")


@pytest.mark.skipif(not os.access("/sys/fs/cgroup", os.W_OK), reason="needs cgroups")
def test_a_rank_has_the_memory_limit_of_its_own_node(start_cluster: StartCluster) -> None:
    local = start_cluster(masters=1, agents=2, resources="cpus:2;mem:2048")
    fill = "import os, time; data = b'x' * (int(os.environ['PMI_RANK']) * {} + 150 << 20)"
    run = ("run", "--nodes", "2", "--memory", "250M", "--", f"{MPICH}/bin/mpiexec", sys.executable)
    fitting = trimast(local, *run, "-c", f"{fill.format(0)}; time.sleep(2)")
    assert fitting.returncode == 0, fitting.stderr
    exceeding = trimast(local, *run, "-c", f"{fill.format(400)}; time.sleep(3600)")
    assert exceeding.returncode != 0
    assert "memory" in exceeding.stderr
