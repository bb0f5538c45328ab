"""The parts of the Snakemake plugin that work without Snakemake."""

import runpy
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from trimast.snakemake.claims import EarlierClaims, record_claim
from trimast.snakemake.steps import choose_python, translate_step, write_script

PLUGIN = Path(__file__).parents[2] / "trimast/plugins/snakemake_executor_plugin_trimast"
SETTINGS = SimpleNamespace(
    role=None, constraints=None, priority=None, user=None, ignore_resources=None
)


def step(*members: Any, threads: int = 1, **resources: Any) -> Any:
    return SimpleNamespace(
        threads=threads, resources=resources, jobs=members, is_group=lambda: bool(members)
    )


def step_to_fields(step: Any, settings: Any) -> dict[str, Any]:
    return translate_step(step, settings).fields


def test_the_plugin_names_its_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "snakemake_interface_executor_plugins.settings", None)
    with pytest.raises(ImportError, match=r"pip install 'trimast\[snakemake\]'"):
        runpy.run_path(str(PLUGIN / "__init__.py"))


def test_resources_except_the_disk_become_fields() -> None:
    large = step(threads=4, mem_mb=1000, runtime=90, gpu=2, disk_mb=50_000)
    fields = {"cpus": 4, "memory": 954, "time_limit": "90m", "gpus": 2}
    assert step_to_fields(large, SETTINGS) == fields
    assert step_to_fields(step(), SETTINGS) == {"cpus": 1}
    assert step_to_fields(step(mem_mb=1), SETTINGS) == {"cpus": 1, "memory": 256}


@pytest.mark.parametrize(
    ("resources", "fields"),
    [
        (
            {"cpus_per_task": 3, "mem_mb_per_cpu": 2000, "gres": "gpu:1", "mem_mb": 9000},
            {"cpus": 3, "memory": 6000, "gpus": 1},
        ),
        ({"slurm_extra": "'--gres=gpu:2 -t 5'"}, {"cpus": 1, "gpus": 2, "time_limit": "5m"}),
        ({"gpu": 1, "gpu_model": "t4"}, {"cpus": 1, "gpus": 1, "constraints": ["gpu_type=t4"]}),
        ({"tasks": 4, "mpi": "mpiexec", "slurm_partition": "short", "_cores": 1}, {"cpus": 4}),
    ],
)
def test_resources_for_slurm_are_translated(
    resources: dict[str, Any], fields: dict[str, Any]
) -> None:
    assert step_to_fields(step(**resources), SETTINGS) == fields


@pytest.mark.parametrize(
    ("name", "value"),
    [("mem_gb", 4), ("nodes", 2), ("mpi", "srun"), ("slurm_extra", "-H"), ("trimast_rol", "a")],
)
def test_a_resource_that_cannot_be_honored_is_refused(name: str, value: Any) -> None:
    with pytest.raises(ValueError, match=f"^{name}"):
        translate_step(step(**{name: value}), SETTINGS)


def test_a_workflow_can_have_resources_of_its_own() -> None:
    settings = SimpleNamespace(**vars(SETTINGS) | {"ignore_resources": "heap"})
    assert translate_step(step(heap="4g", calls=1), settings, {"calls"}).fields == {"cpus": 1}


def test_a_rule_overrides_the_settings() -> None:
    settings = SimpleNamespace(
        role="flows", constraints="old", priority=5, user="ada", ignore_resources=""
    )
    own = step(trimast_constraints="rack=r1 ssd", trimast_priority=0)
    fields = {"cpus": 1, "role": "flows", "constraints": ["rack=r1", "ssd"], "user": "ada"}
    assert step_to_fields(own, settings) == fields


def test_a_group_has_the_highest_priority_of_its_steps_instead_of_the_sum() -> None:
    group = step(step(trimast_priority=60), step(trimast_priority="7"), trimast_priority=67)
    assert step_to_fields(group, SETTINGS)["priority"] == 60


def test_a_step_runs_only_if_its_directory_and_input_are_visible(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (work := tmp_path / "work/.snakemake").mkdir(parents=True)
    monkeypatch.chdir(work.parent)
    command = write_script(work / "step.sh", "echo ran", ["it's {} *"], 0)

    def run() -> tuple[int, str]:
        done = subprocess.run(command, capture_output=True, text=True, check=False, cwd="/")
        return done.returncode, done.stdout + done.stderr.partition(" on ")[0]

    assert run() == (1, "it's {} * is not visible")
    Path("it's {} *").touch()
    assert run() == (0, "ran\n")
    work.parent.rename(tmp_path / "elsewhere")
    assert run() == (1, f"{work.parent} is not visible")


def test_a_step_prefers_the_interpreter_of_a_built_environment() -> None:
    command = ["sh", "-c", f"printf '[%s]' {choose_python('/my $venv/python')}"]
    assert subprocess.check_output(command, env={}) == b"[/my $venv/python]"
    assert subprocess.check_output(command, env={"TRIMAST_PYTHON": "/a b"}) == b"[/a b]"


def test_a_run_stops_only_the_unfinished_steps_that_use_its_outputs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def copy(source: str, target: str) -> Any:
        return SimpleNamespace(input=[source], output=[target], is_group=lambda: False)

    monkeypatch.chdir(tmp_path)
    (directory := tmp_path / ".snakemake/tmp.killed").mkdir(parents=True)
    earlier = {
        "writer": copy("raw", "clean"),
        "reader": copy("./clean", "plot"),
        "group": step(copy("raw", "clean"), copy("clean", "table")),
        "unrelated": copy("raw", "backup"),
        "finished": copy("raw", "clean"),
    }
    for name, earlier_step in earlier.items():
        record_claim(directory, name, earlier_step)
    claims = EarlierClaims(earlier.keys() - {"finished"})
    assert claims.take_over([copy("raw", "clean")]) == {"writer", "reader", "group"}
    assert claims.take_over([copy("raw", "clean")]) == set()
