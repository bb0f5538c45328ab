"""The parameters that submitit and Dask have for Slurm are translated or refused."""

import subprocess
from typing import Any

import pytest

from trimast.jobs.slurm.terms import Untranslatable
from trimast.slurm.engines import translate_dask, translate_submitit, with_setup


def test_parameters_for_slurm_override_the_common_ones_of_submitit() -> None:
    slurm = {"gres": "gpu:1", "mem": "2G", "array_parallelism": 5, "partition": "a", "time": 9}
    request = translate_submitit({"mem_gb": 8, "slurm": slurm}, {"time_limit": "1h"})
    fields = {"cpus": 1, "gpus": 1, "memory": 2048, "max_parallel": 5, "time_limit": "1h"}
    assert request.fields == fields
    assert len(request.warnings) == 1


def test_each_task_of_submitit_gets_its_share_of_a_node() -> None:
    slurm = {"ntasks_per_node": 2, "gres": "gpu:4", "cpus_per_gpu": 3, "array_parallelism": 1}
    request = translate_submitit({"nodes": 3, "mem_gb": 1, "slurm": slurm}, {})
    assert request.fields == {"cpus": 6, "gpus": 2, "memory": 512, "gang": True, "max_per_agent": 2}


@pytest.mark.parametrize(
    "slurm",
    [
        {"nodelist": "a"},
        {"additional_parameters": {"unknown": 1}},
        {"srun_args": ["--cpu-bind", "none", "-n", "2"]},
        {"gres": "gpu:1", "ntasks_per_node": 2},
    ],
)
def test_a_refusal_names_the_parameter_of_submitit(slurm: dict[str, Any]) -> None:
    with pytest.raises(Untranslatable, match=f"^slurm_{next(iter(slurm))}"):
        translate_submitit({"slurm": slurm}, {})


@pytest.mark.parametrize("is_exclusive", [False, True])
def test_submitit_can_ask_for_whole_agents(is_exclusive: bool) -> None:
    request = translate_submitit({"slurm": {"exclusive": is_exclusive}}, {})
    assert request.fields.get("exclusive", False) is is_exclusive


def test_arguments_of_dask_jobqueue_are_translated_or_refused() -> None:
    arguments = {"cores": 4, "walltime": "30", "job_extra_directives": ["-G 1"], "role": "a"}
    fields = {"cpus": 4, "memory": 500, "time_limit": "30m", "gpus": 1, "role": "a"}
    assert translate_dask(arguments, 1, 500).fields == fields
    with pytest.raises(Untranslatable, match="processes=2"):
        translate_dask({"processes": 2}, 1, 500)


@pytest.mark.parametrize(
    ("setup", "outcome"), [("export A=1; false", (3, b"1\nend\n")), ("absent load x", (127, b""))]
)
def test_a_command_runs_after_its_setup_unless_a_program_is_missing(
    setup: str, outcome: tuple[int, bytes]
) -> None:
    command = with_setup(["sh", "-c", "echo $A; exit 3"], [setup], ["echo end"])
    result = subprocess.run(command, capture_output=True, check=False)
    assert (result.returncode, result.stdout) == outcome


def test_a_setup_that_would_read_an_empty_variable_is_refused() -> None:
    with pytest.raises(Untranslatable, match="SLURM_JOB_ID"):
        with_setup(["true"], ["mkdir /scratch/$SLURM_JOB_ID"])
