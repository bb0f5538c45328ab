"""A Slurm script finds the variables, files and commands that it expects."""

import subprocess
from pathlib import Path

import pytest

from tests.harness.clients.submission import prepare_submission, run_instance
from trimast.model.jobs.choices import SLURM_IDS

pytestmark = pytest.mark.heavy

WAIT = "for i in $(seq 300); do sleep 0.1; done"


def run(body: str, options: str = "") -> subprocess.CompletedProcess[str]:
    Path("job.slurm").write_text(f"#!/bin/bash\n{body}\n")
    return run_instance(prepare_submission(*options.split(), "job.slurm"), Path.cwd())


def test_an_instance_runs_the_submitted_text_with_its_own_index_and_id(tmp_path: Path) -> None:
    Path("job.slurm").write_text("echo BRACES={}{{}}; env")
    job = prepare_submission("-a", "1-3", "-c2", "-o", "logs/%x-%j-%3a%%", "job.slurm")
    Path("job.slurm").unlink()
    output = run_instance(job, tmp_path, 1).stdout
    variables = dict(line.split("=", 1) for line in output.splitlines() if "=" in line)
    assert variables["BRACES"] == "{}{{}}"
    assert variables["SLURM_ARRAY_TASK_ID"] == variables["SLURM_CPUS_PER_TASK"] == "2"
    assert variables["SLURM_SUBMIT_DIR"] == str(tmp_path)
    assert int(variables["SLURM_JOB_ID"]) == int(variables["SLURM_ARRAY_JOB_ID"]) + 1
    assert Path(f"logs/job.slurm-{variables['SLURM_JOB_ID']}-002%").read_text() == output
    assert [path.name for path in tmp_path.iterdir()] == ["logs"]


@pytest.mark.parametrize(
    ("body", "options", "exit_code"),
    [
        ("scontrol requeue $SLURM_JOB_ID", "", 199),
        ("scontrol requeue $SLURM_JOB_ID; srun sleep 600", "", 199),
        ("trap 'scontrol requeue $SLURM_JOB_ID; exit 0' USR1; kill -USR1 $$", "", 199),
        ("exit 199", "", 1),
        ("scontrol requeue $SLURM_JOB_ID", "--no-requeue", 1),
    ],
)
def test_only_a_requeue_exits_with_the_code_that_asks_for_another_attempt(
    body: str, options: str, exit_code: int
) -> None:
    assert run(body, options).returncode == exit_code


def test_a_script_gets_the_assigned_ids_and_keeps_an_earlier_output_file(tmp_path: Path) -> None:
    Path("job.slurm").write_text("echo $SLURM_ARRAY_JOB_ID $SLURM_JOB_ID")
    Path("slurm-7_1.out").write_text("earlier\n")
    job = prepare_submission("-a", "0-1", "job.slurm")
    assert job.job.to_fields()["env"][SLURM_IDS] == ""
    job.job.to_fields()["env"][SLURM_IDS] = "7 20"
    assert run_instance(job, tmp_path, 1).stdout == "7 20\n"
    assert Path("slurm-7_1.out").read_text() == "earlier\n7 20\n"


def test_each_task_of_srun_gets_its_rank_its_gpu_and_all_input() -> None:
    task = "echo $SLURM_NTASKS $CUDA_VISIBLE_DEVICES $(cat); exit $((3 - SLURM_PROCID))"
    options = "-n2 --gpus-per-task=1 -e CUDA_VISIBLE_DEVICES=4,7"
    result = run(f"echo in | srun -l --cpu-bind=cores --hint x sh -c '{task}'", options)
    assert sorted(result.stdout.splitlines()) == ["0: 2 4 in", "1: 2 7 in"]
    assert result.returncode == 3


def test_with_amd_the_gpu_of_a_task_of_srun_is_the_first_for_hip() -> None:
    task = "echo $ROCR_VISIBLE_DEVICES $HIP_VISIBLE_DEVICES $CUDA_VISIBLE_DEVICES"
    options = "-n2 --gpus-per-task=1 -e ROCR_VISIBLE_DEVICES=4,7"
    options += " -e HIP_VISIBLE_DEVICES=0,1 -e CUDA_VISIBLE_DEVICES=0,1"
    result = run(f"srun -l sh -c '{task}'", options)
    assert sorted(result.stdout.splitlines()) == ["0: 4 0 0", "1: 7 0 0"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "reason"),
    [
        ("module load absent", "no environment modules"),
        ("srun -N2 true", "can use 1"),
        ("srun -n3 true", "needs 3 CPUs"),
        ("srun --gres=gpu:1 true", "needs 1 GPUs"),
        ("option=--multi-prog; srun $option x", "--multi-prog"),
        ("srun --export=NONE true", "use env"),
        ("scontrol show hostnames 'n[1-2]'", "ranges are not supported"),
        ("sbatch next.slurm", "trimast submit"),
        ("bash -lc 'scontrol requeue 1'", "only itself"),
    ],
)
def test_a_refused_command_fails_a_script_that_ignores_errors(command: str, reason: str) -> None:
    result = run(f"{command} 2>/dev/null\necho continued", "-n2")
    assert (result.returncode, result.stdout) == (1, "")
    assert reason in result.stderr.splitlines()[-1]


@pytest.mark.long
@pytest.mark.parametrize(
    ("body", "output"),
    [
        ("srun --version || echo no Slurm", "no Slurm"),
        ("mkfifo open; echo a >open & srun head -n1 <>open", "a\na"),
        ("seq 100000 | srun wc -l", "100000\n100000"),
        ("srun -n1 --jobid $SLURM_JOB_ID --export=ALL,RATE=2 printenv RATE", "2"),
        ("export SLURM_OVERLAP=1 SLURM_LABELIO=1; srun -n1 -c3 echo a", "0: a"),
        ("absent 2>&1 | cut -d: -f2-", " line 2: absent: command not found"),
        ("(PATH=/absent; ml purge) && echo found", "found"),
    ],
)
def test_the_idioms_of_scripts_work(body: str, output: str) -> None:
    result = run(body, "-n2")
    assert (result.returncode, result.stdout) == (0, f"{output}\n")


@pytest.mark.long
def test_a_temporary_directory_of_another_machine_is_replaced() -> None:
    assert run("echo $TMPDIR", "--env=TMPDIR=/absent/tmp").stdout == "/tmp\n"


@pytest.mark.long
def test_steps_wait_for_free_cpus() -> None:
    step = "srun --exclusive -n1 sh -c 'mkdir busy; sleep 0.1; rmdir busy; echo $SLURM_STEP_ID'"
    assert run(f"for i in 1 2 3; do {step} & done; wait").stdout == "0\n1\n2\n"


@pytest.mark.long
def test_a_failed_task_can_stop_its_step() -> None:
    assert run("srun -K sh -c '[ $SLURM_PROCID = 7 ] && exec sleep 100'", "-n8").returncode


@pytest.mark.long
@pytest.mark.parametrize(
    ("signal", "prefix"), [("B:INT", "exec"), ("INT", "srun"), ("B:2", "exec srun")]
)
def test_the_signal_before_the_time_limit_reaches_its_target(signal: str, prefix: str) -> None:
    body = f"{prefix} sh -c 'trap \"echo saved; exit 0\" INT; {WAIT}'"
    result = run(body, f"-t1 --signal={signal}@58")
    assert (result.returncode, result.stdout) == (0, "saved\n")


@pytest.mark.long
@pytest.mark.parametrize("srun", ["srun", "srun -l"])
def test_a_stop_signals_each_task_once_and_keeps_its_last_output(srun: str) -> None:
    # The processes that add the labels are ready when both streams have passed a line.
    start = "echo up; echo up >&2; until grep -c up *.out | grep -q 2; do sleep 0.1; done"
    task = f"{start}; trap 'echo saving' TERM; kill -TERM 0; sleep 1; echo saved"
    result = run(f'trap : TERM; {srun} sh -c "{task}"')
    assert (result.returncode, result.stdout.replace("0: ", "")) == (0, "up\nup\nsaving\nsaved\n")


@pytest.mark.long
def test_a_task_gets_the_functions_that_the_script_exports() -> None:
    body = "run_task() { echo mine; }; export -f run_task; srun bash -c run_task"
    assert run(body).stdout == "mine\n"
