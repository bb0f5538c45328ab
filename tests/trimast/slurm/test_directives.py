"""Each `#SBATCH` line is translated, refused, or named in a warning."""

import re
from pathlib import Path
from typing import Any

import pytest

from tests.harness.clients.submission import prepare_submission
from trimast.cli.errors import InvalidUsage
from trimast.cli.job.scripts import PreparedJob
from trimast.cli.job.submit import _from_file, submit
from trimast.jobs.description import BadDescription
from trimast.jobs.request import parse_job
from trimast.jobs.script_files import refuse_directives
from trimast.model.jobs.choices import SLURM_MAIL
from trimast.slurm import guide


def prepare(directive: str, options: str = "", *, is_local: bool = True) -> PreparedJob:
    Path("job.sh").write_text(f"#!/bin/bash\n\n#SBATCH {directive}\n./program\n")
    return prepare_submission(*options.split(), "job.sh", is_local=is_local)


@pytest.mark.parametrize(
    ("directive", "options", "fields"),
    [
        ("-c4 --mem 2G  # -H", "", {"cpus": 4, "memory": 2048}),
        ("-N 1-4 -n3 --cpus-per-t=2 --mem-per-c=100", "", {"cpus": 6, "memory": 600}),
        ("--gres=gpu:a100:2", "", {"gpus": 2, "constraints": ["gpu_type=a100"]}),
        ("-G2 --cpus-per-gpu=3 --mem-per-gpu=1G", "", {"gpus": 2, "cpus": 6, "memory": 2048}),
        ("--ntasks-per-node=2 --gpus-per-task=2", "", {"cpus": 2, "gpus": 4}),
        ("-G2 --ntasks-per-gpu=2", "", {"cpus": 4, "gpus": 2}),
        ("-n4 --ntasks-per-gpu=2", "", {"cpus": 4, "gpus": 2}),
        ("--gres=gpu,fpga:2 --tmp=1G", "", {"gpus": 1, "resources": {"fpga": 2, "disk": 1024}}),
        ("-t 5 -t 0:30", "", {"time_limit": "1m"}),
        ("--time=00:00:00 --no-requeue --requeue", "", {}),
        ("-Qa 1-9:2%3 -C 'a&b'", "", {"array": "1-9:2%3", "constraints": ["a", "b"]}),
        ("-a [0-4] -C 'a|b'", "", {"array": "[0-4]", "constraints": ["a|b"]}),
        ("-a [0-4%2] -C '[a|b]&c'", "", {"array": "[0-4%2]", "constraints": ["a|b", "c"]}),
        ("-n2\nsrun -n 1 --mpi=pmix a\n# srun --mpi=pmix b\nsrun --mpi=none c", "", {"cpus": 2}),
        ("--nice --no-requeue", "", {"priority": -100, "at_most_once": True}),
        ("--comment='a #1' --uid=ada", "", {"labels": {"comment": "a #1"}, "user": "ada"}),
        ("-D /data --mincpus=3", "", {"cwd": "/data", "cpus": 3}),
        ("-n2 -c4 --mem-per-cpu=100", "-c1", {"cpus": 2, "memory": 200}),
        ("-c4 --mem-per-cpu=100", "--cpus 2", {"cpus": 2, "memory": 200}),
        ("--mem=0 -N2 -t5", "--mem-per-cpu=50 -N1 --time=0", {"memory": 50}),
        ("--gres=gpu:a100:4,fpga", "--gpus 0", {"gpus": 0, "resources": {"fpga": 1}}),
        ("--gres=gpu:a100:4", "--gpus 0.25", {"gpus": 0.25}),
        ("-a 1-9 -d singleton", "-a 3 --after x", {"array": "3", "after": ["x"]}),
        ("--nodes=2", "", {"nodes": 2}),
        ("-N2 -G4", "--nodes 4", {"nodes": 4, "gpus": 1}),
        ("-N4 -n2", "", {"nodes": 2, "ntasks": 2}),
        ("-n8 --ntasks-per-node=4 -c2", "", {"nodes": 2, "ntasks": 8, "cpus": 8}),
        ("--tmp=5", "--resources fpga:1", {"resources": "disk:5;fpga:1"}),
    ],
)
def test_directives_become_fields_unless_the_command_line_overrides_them(
    directive: str, options: str, fields: dict[str, Any]
) -> None:
    job = prepare(directive, options).job.to_fields()
    for name in ("name", "command", "env"):
        del job[name]
    assert job == {"cpus": 1, **fields}


@pytest.mark.parametrize(
    ("directive", "reason"),
    [
        ("-N2 --no-requeue", "always starts again"),
        ("--core-spec=1", "use --exclusive"),
        ("--memory=4G", "not a known option"),
        ("--cpus=2", "ambiguous"),
        ("--mem", "needs a value"),
        ("--mem = 4G", "not an option"),
        ("--mem-per-gpu=1G", "no GPU"),
        ("--gres=gpu:0.5", "remove this option, and use: trimast submit --gpus 0.5"),
        ("--gpus=a100:.5", "trimast submit --gpus 0.5"),
        ("--gres=shard:2", "trimast submit --gpus 0.5"),
        ("--gres=scratch:10G", "NAME:COUNT"),
        ("-c $CPUS", "number of CPUs"),
        ("-C 'a&b|c'", "(a|b)&c"),
        ("-C 'a*2'", "counts"),
        ("-d afternotok:a", "only afterok"),
        ("-a 1-2 -o %A.out", "overwrite"),
        ("-a x", "list of indexes"),
        ("--signal=NOPE", "valid signal"),
        ("--wrap=ls", "cannot be combined"),
        ("-J 'a", "no closing quotation"),
        ("hetjob", "heterogeneous"),
        ("-c1\r", "DOS"),
    ],
)
def test_a_refusal_names_the_line(directive: str, reason: str) -> None:
    with pytest.raises(InvalidUsage, match=rf"^job\.sh:3: .*{re.escape(reason)}"):
        prepare(directive)


def test_a_script_learns_how_its_tasks_are_distributed() -> None:
    variables = prepare("-N3 -n7 -c2 --gpus-per-task=1").job.env
    names = ("NTASKS", "TASKS_PER_NODE", "JOB_CPUS_PER_NODE", "GPUS_ON_NODE")
    assert [variables[f"SLURM_{name}"] for name in names] == ["7", "3,2(x2)", "6(x3)", "3"]


def test_all_that_is_harmless_is_one_warning(capsys: pytest.CaptureFixture[str]) -> None:
    prepare("--mail-type END\necho $SLURM_JOB_ID $SLURM_ODD ${SLURM_OTHER:-1}\n#SBATCH -N2")
    assert capsys.readouterr().err.splitlines() == [
        "trimast: warning: these parts of the request have no effect on Trimast:",
        "  job.sh:5: is indented or follows a command, so sbatch ignores it too",
        "  job.sh:3: --mail-type END: needs an address, as in --mail-user=ada@example.org",
        "  $SLURM_ODD: is not set in this job",
    ]


@pytest.mark.parametrize(
    ("types", "events"),
    [("", ["end"]), ("--mail-type=begin --mail-type FAIL,REQUEUE", ["fail", "start"])],
)
def test_mail_is_requested_only_for_the_case_that_there_is_a_server(types, events) -> None:
    fields = prepare(f"--mail-user=ada@example.org {types}").job.to_fields()
    assert fields[SLURM_MAIL] == {"notify": ["ada@example.org"], "notify_on": events}
    assert "notify" not in fields


@pytest.mark.parametrize("options", ["--mail-user=$USER", "--mail-user=a@b.org --mail-type=NONE"])
def test_a_script_without_usable_mail_options_still_runs(options: str) -> None:
    assert SLURM_MAIL not in prepare(options).job.to_fields()


def test_variables_rank_between_the_script_and_the_command_line(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("SBATCH_TIMELIMIT", "2")
    monkeypatch.setenv("SBATCH_WAIT", "0")
    assert prepare("-t1").job.to_fields()["time_limit"] == "2m"
    assert prepare("-t1", "-t3").job.to_fields()["time_limit"] == "3m"
    assert not prepare("-t1").waits
    assert prepare_submission("true").job.to_fields().keys() == {"name", "command"}


def test_a_script_can_be_submitted_twice() -> None:
    assert prepare("-J fit").job.to_fields()["name"] != prepare("-J fit").job.to_fields()["name"]
    assert (
        prepare("-J fit", "--name x").job.to_fields()
        == prepare("-J fit", "--name x").job.to_fields()
    )


def test_export_chooses_the_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SEED", "7")
    exported = prepare("--export=ALL,RATE=2", is_local=False).job.to_fields()
    assert (exported["inherited_env"]["SEED"], exported["env"]["RATE"]) == ("7", "2")
    clean = prepare("--export=NONE").job.to_fields()
    assert (clean["clean"], clean["cwd"]) == (True, str(Path.cwd()))


def test_only_a_job_that_requests_tasks_has_their_number(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SLURM_NTASKS", "8")
    assert "SLURM_NTASKS" not in parse_job(prepare("-c2").job.to_fields()).inherit_variables()
    assert prepare("-n2").job.to_fields()["env"]["SLURM_NTASKS"] == "2"


def test_a_script_in_the_directory_of_the_job_is_obeyed() -> None:
    Path("work").mkdir()
    Path("work/job.sh").write_text("#!/bin/sh\n#SBATCH -c3\n")
    assert prepare_submission("--cwd=work", "./job.sh").job.to_fields()["cpus"] == 3


@pytest.mark.parametrize("options", ["--login", "-euo pipefail", "+x -O extglob"])
def test_a_script_after_the_options_of_its_shell_is_obeyed(options: str) -> None:
    assert prepare("-c3", f"-- bash {options}").job.to_fields()["cpus"] == 3


@pytest.mark.parametrize(
    ("option", "cpus"), [("--mincpus=2", 4), ("-c2", 2), ("--cpus=3", 3), ("--time=5", 4)]
)
def test_memory_per_cpu_counts_the_cpus_of_a_job_file(option: str, cpus: int) -> None:
    path = Path("job.toml")
    path.write_text("cpus = 4")
    options = submit.make_context("submit", ["--mem-per-cpu=100", option, path.name]).params
    fields = _from_file(path, options)
    assert (fields["cpus"], fields["memory"]) == (cpus, 100 * cpus)


def test_any_command_gets_the_index_of_its_array() -> None:
    variables = prepare_submission("--array=1-3", "Rscript", "fit.R").job.to_fields()["env"]
    assert variables["SLURM_ARRAY_TASK_ID"] == "{}"
    assert all(name.startswith("SLURM_ARRAY_TASK_") for name in variables)


def test_the_guide_is_current() -> None:
    assert guide.render_page() == guide.PAGE.read_text(encoding="utf-8")


@pytest.mark.parametrize("command", ["./job.sh data", ["bash", "-l", "job.sh"]])
def test_a_script_is_refused_unless_it_was_translated(command: object) -> None:
    for is_local in (True, False):
        refuse_directives(prepare("--gpus=1", is_local=is_local).job)
    with pytest.raises(BadDescription, match="would be ignored"):
        refuse_directives(parse_job({"command": command}))
