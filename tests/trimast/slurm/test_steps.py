"""The steps of a script are checked at its submission."""

import pytest

from trimast.jobs.slurm.steps import list_refusals
from trimast.jobs.slurm.terms import Untranslatable
from trimast.slurm.batch import BatchJob, Script


@pytest.mark.parametrize(
    "line",
    [
        "srun --wait=60 --kill-on-bad-exit=1 --jobid $SLURM_JOB_ID ./a --unknown",
        "srun -n4 -c 2 -C gpu --cpu_bind cores -lu --part=x ./a -Z",
        "srun $OPTIONS --unknown ./a",
        "# srun --unknown",
        "echo sbatch",
    ],
)
def test_supported_steps_pass(line: str) -> None:
    assert not list(list_refusals(line, "job.sh"))


@pytest.mark.parametrize(
    ("before", "is_certain"),
    [
        ("", True),
        ("if true; then :; fi", True),
        ("if false; then", False),
        ("never() {", False),
        ("cat >other.sh <<END", False),
        ("echo 'notes:", False),
        ("exit 0", False),
    ],
)
def test_only_a_step_that_must_run_is_certain(before: str, is_certain: bool) -> None:
    [refusal] = list_refusals(f"{before}\nsrun -n 2 \\\n  --prolog=x ./a", "job.sh")
    assert "srun --prolog: is not supported" in refusal.text
    assert refusal.is_certain is is_certain


def test_a_script_is_refused_with_all_causes() -> None:
    text = "#!/bin/sh\n#SBATCH --reboot\n#SBATCH -w a\nsrun --prolog=x --epilog=y a\nsbatch b\n"
    with pytest.raises(Untranslatable) as caught:
        BatchJob(Script("job.sh", text), [], {}, is_local=False)
    assert len(str(caught.value).splitlines()) == 5
