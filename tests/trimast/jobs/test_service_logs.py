"""`trimast logs` shows what an operator of a service needs."""

from io import BytesIO, TextIOWrapper

import pytest

from tests.harness.clients.job_output import run
from tests.harness.clients.served_cluster import ServedCluster
from trimast.cli.job.follower import Printer
from trimast.model.jobs.items import JobItems
from trimast.model.task_lifecycle import TaskState


def test_both_streams_of_all_instances_are_printed(served: ServedCluster) -> None:
    served.core.submit(service=True, count=2)
    for number in range(2):
        served.write(f"job.{number}.0", stdout=f"out {number}\n", stderr=f"error {number}\n")
    result = run("logs", "job")
    assert (result.stdout, result.stderr) == ("out 0\nout 1\n", "error 0\nerror 1\n")


@pytest.mark.parametrize("options", [(), ("--follow",)])
@pytest.mark.parametrize("count", [0, 2, 9])
def test_tail_prints_the_last_lines_of_each_stream(
    served: ServedCluster, count: int, options: tuple[str, ...]
) -> None:
    lines = ["first\n", "x" * 50_000 + "\n", "unfinished"]
    served.core.submit()
    served.finish("job.0.0", stdout="".join(lines), stderr="a\nb\nc\n")
    result = run("logs", "job", "--tail", str(count), *options)
    first = max(0, 3 - count)
    assert (result.exit_code, result.stdout) == (0, "".join(lines[first:]))
    assert result.stderr.split() == ["a", "b", "c"][first:]
    assert not served.core.job().is_fetched


def test_previous_prints_the_last_failure_also_after_a_restart(served: ServedCluster) -> None:
    served.core.submit(service=True)
    assert "no attempt of job has failed" in run("logs", "job", "--previous").stderr
    served.write("job.0.0", stdout="job.0.0\n", stderr="Traceback\n")
    served.core.end("job.0.0", state=TaskState.FAILED, exit_code=1)
    assert run("logs", "job", "--previous").stdout == "job.0.0\n"
    served.core.wait(5_000)
    served.core.end("job.0.1", exit_code=0)
    served.core.wait(5_000)
    served.write("job.0.2", stdout="now\n")
    result = run("logs", "job", "--previous")
    assert (result.exit_code, result.stdout) == (0, "job.0.0\n")
    assert result.stderr.startswith("Traceback\n")


def test_a_cron_job_stands_for_its_last_finished_run(served: ServedCluster) -> None:
    served.core.submit(cron="* * * * *")
    assert run("logs", "job").exit_code == 1
    served.core.skip(60_000)
    [first] = served.core.all_running
    served.finish(first)
    served.core.skip(60_000)
    assert served.core.all_running
    for options in ((), ("--follow",)):
        result = run("logs", "job", *options)
        assert (result.exit_code, result.stdout) == (0, f"{first}\n")
        assert f"reading the last finished run, {first.removesuffix('.0.0')}" in result.stderr


def test_the_stopped_nodes_of_a_failed_job_are_no_gap(served: ServedCluster) -> None:
    served.core.submit(nodes=2)
    served.finish("job.0.0", TaskState.FAILED)
    served.finish("job.1.0", TaskState.KILLED, stdout="")
    result = run("logs", "job")
    assert result.stdout == "job.0.0\n"
    assert "incomplete" not in result.stderr


def test_on_a_terminal_each_line_of_a_service_names_its_instance() -> None:
    class Terminal(BytesIO):
        def isatty(self) -> bool:
            return True

    screen = Terminal()
    with TextIOWrapper(screen) as stream:
        printer = Printer("web", JobItems(), is_service=True)
        for number, data in ((0, b"a\nb"), (0, b"c\nd"), (1, b"e\n")):
            printer.write(stream, number, data)
        assert screen.getvalue() == b"web.0 | a\nweb.0 | bc\nweb.0 | d\nweb.1 | e\n"
