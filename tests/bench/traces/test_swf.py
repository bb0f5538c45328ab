"""Any trace in the Standard Workload Format is replayed, or refused with a reason."""

import gzip
from itertools import accumulate
from pathlib import Path
from random import Random
from xml.etree import ElementTree

import pytest

from tests.bench.traces.swf import main
from tests.bench.traces.swf_figures import summarize
from tests.bench.traces.swf_file import Job, read_trace
from tests.bench.traces.swf_machine import Machine
from tests.bench.traces.swf_reference import POLICIES, EasyScheduler
from tests.bench.traces.swf_replay import Replay

TRACE = b"""; Installation: Universit\xe4t
; MaxNodes: 2
; MaxProcs: 4

1 50 -1 100 2 -1 -1 -1 -1 -1 1 -1 -1 -1 -1 -1 -1 -1\r
1 10 -1 99.5 3 1.5 -1 4 60 -1 0 7 -1 -1 -1 -1 -1 -1
3 60 -1 -1 -1 -1 -1 2 60 -1 5 7 -1 -1 -1 -1 -1 -1
4 60 -1 10 8 -1 -1 8 60 -1 1 7 -1 -1 -1 -1 -1 -1
"""


@pytest.mark.parametrize("content", [TRACE, gzip.compress(TRACE)], ids=["plain", "gzip"])
def test_an_untidy_trace_is_replayed(
    content: bytes, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "trace"
    path.write_bytes(content)
    assert read_trace(path).jobs == [
        Job(submit_s=10, line=6, run_s=60, processors=4, limit_s=60, user=7),
        Job(submit_s=50, line=5, run_s=100, processors=2, limit_s=None, user=-1),
    ]
    assert main([str(path), "--one-agent", "--plot", str(tmp_path / "plot.svg")]) == 0
    output = capsys.readouterr().out
    assert "1 skipped: no run time\n1 skipped: wider than the machine" in output
    assert "| Trimast | 0.2 | 1.1 | 0.0 | 0.2 |" in output
    assert "Trimast" in ElementTree.parse(tmp_path / "plot.svg").getroot().itertext()


@pytest.mark.parametrize(
    ("content", "error"),
    [
        (b"; MaxProcs: 4", "has no usable job"),
        (TRACE + b"5 60 -1", "trace:9: expected the 18 numbers"),
        (gzip.compress(TRACE)[:-9], "cannot read"),
    ],
    ids=["empty", "short line", "truncated"],
)
def test_a_malformed_trace_is_refused(
    content: bytes, error: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "trace").write_bytes(content)
    assert main([str(tmp_path / "trace")]) == 1
    assert error in capsys.readouterr().err


def generate_jobs(processors: int) -> list[Job]:
    random = Random(1)
    jobs: list[Job] = []
    for line in range(150):
        run_s = round(10 ** random.uniform(1, 4))
        job = Job(
            submit_s=random.randrange(100_000),
            line=line,
            run_s=run_s,
            processors=processors // random.choice((1, 2, 4, 8, 8)),
            limit_s=run_s * random.randint(1, 3),
            user=random.randrange(5),
        )
        jobs.append(job)
    return sorted(jobs)


@pytest.mark.parametrize("machine", [Machine(8, 1), Machine(4, 8), Machine(1, 80_000)], ids=str)
def test_the_schedule_of_a_busy_machine_is_valid_and_beats_easy(machine: Machine) -> None:
    processors = machine.agents * machine.cores
    jobs = generate_jobs(processors)
    easy = EasyScheduler(machine, POLICIES["EASY"]).run(jobs)
    trimast = Replay(machine).run(jobs)
    for starts in (easy, trimast):
        assert all(starts[job] >= job.submit_s for job in jobs)
        changes = [(starts[job], job.processors) for job in jobs]
        changes += [(starts[job] + job.run_s, -job.processors) for job in jobs]
        assert max(accumulate(change for _, change in sorted(changes))) <= processors
    slowdown = "bounded slowdown"
    assert summarize(trimast, processors)[slowdown] < summarize(easy, processors)[slowdown]
