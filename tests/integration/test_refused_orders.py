"""An order that an agent cannot read or execute fails one task and nothing else."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

from click.testing import CliRunner

from tests.harness.agent.fake_master import FakeMaster, run_task
from tests.harness.agent.whole_agent import AgentProcess
from tests.harness.cluster.lone_processes import running_master
from trimast.cli.__main__ import cli
from trimast.model.agent_link import RunTask
from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.ids import ID_CHARS_MAX
from trimast.model.jobs.info import JOBS
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

AGENT_WITH_A_BUG = """
import trimast.agent.core.tasks.launch as launching
metadata = launching._metadata
def broken_metadata(state, run, *more):
    assert "poison" not in run.task.name, "a bug"
    return metadata(state, run, *more)
launching._metadata = broken_metadata
from trimast.agent.__main__ import main
main()
"""

AGENT_OF_AN_EARLIER_VERSION = """
import trimast.agent.server.link_codec as codec
check = codec.check_launch
def strict(task, options):
    if ("TRIMAST_ITEM", "new") in task.command.environment:
        raise ValueError("this version knows nothing new")
    check(task, options)
codec.check_launch = strict
from trimast.agent.__main__ import main
main()
"""


def tell(
    tmp_path: Path,
    story: Callable[[FakeMaster, AgentProcess], Awaitable[None]],
    program: tuple[str, ...] = (),
) -> None:
    async def main() -> None:
        async with FakeMaster() as master:
            agent = AgentProcess(tmp_path, master.address, program=program)
            try:
                await master.until_welcomed()
                await story(master, agent)
            finally:
                await agent.stop_all()

    asyncio.run(main())


def instance(number: int, **variables: str) -> RunTask:
    environment = tuple(variables.items())
    return run_task(f"job.{number}.1", "sleep 60", 7, framework_id=JOBS, environment=environment)


def test_one_unreadable_instance_of_a_job_is_refused_and_the_others_run(tmp_path: Path) -> None:
    async def story(master: FakeMaster, agent: AgentProcess) -> None:
        master.run("before", "sleep 60")
        await master.until_reported("before", TaskState.RUNNING)
        orders = [instance(0), instance(1, ITEM="x" * 131_100), instance(2)]
        master.order(*orders)
        refused = await master.until_reported("job.1.1", TaskState.ERROR)
        assert refused.reason is StatusReason.TASK_INVALID
        assert refused.message.startswith("refused: command: has a variable 'ITEM' ")
        for name in ("job.0.1", "job.2.1"):
            await master.until_reported(name, TaskState.RUNNING)
        master.order(*orders)  # As a new leader does.
        master.run("after", "true", fence=8)
        await master.until_reported("after", TaskState.FINISHED)
        assert sum(report.task_id == "job.1.1" for report in master.reports) == 1
        assert master.links == 1
        assert agent.process.poll() is None

    tell(tmp_path, story)


def test_a_task_that_cannot_be_started_fails_alone(tmp_path: Path) -> None:
    face = "\N{GRINNING FACE}"
    too_long = run_task(face * ID_CHARS_MAX, "true", 8)
    # Linux limits all variables together, too.
    environment = tuple((f"V{number}", "x" * 120_000) for number in range(30))
    too_large = run_task("too-large", "true", 9, environment=environment)
    nobody = run_task("nobody", "true", 10, user=f"no{face}")
    probe = Probe(ProbeKind.COMMAND, CommandInfo(f"./{face * 2_000}", shell=False))
    health_check = HealthCheck(Check(probe, delay_ms=0), failures_max=1, grace_ms=0)
    checked = run_task("checked", "sleep 60", 11, health_check=health_check)

    async def story(master: FakeMaster, agent: AgentProcess) -> None:
        master.run("before", "sleep 60")
        await master.until_reported("before", TaskState.RUNNING)
        launchers = [process.pid for process in agent.launchers()]
        tasks = {"File name too long": too_long, "Argument list": too_large, "user": nobody}
        master.order(*tasks.values(), checked)
        for text, run in tasks.items():
            failed = await master.until_reported(run.task.task_id, TaskState.FAILED)
            assert text in failed.message
        killed = await master.until_reported("checked", TaskState.KILLED)
        assert killed.healthy is False
        master.kill("before")
        await master.until_reported("before", TaskState.KILLED)
        assert (master.links, agent.process.poll()) == (1, None)
        assert [process.pid for process in agent.launchers()] == launchers

    tell(tmp_path, story)


def test_an_agent_with_a_bug_gives_up_one_task_and_starts_again(tmp_path: Path) -> None:
    async def story(master: FakeMaster, agent: AgentProcess) -> None:
        master.run("before", "while :; do sleep 0.1; done")
        running = await master.until_reported("before", TaskState.RUNNING)
        names = ("good", "poison", "better")
        orders = [run_task(name, "true", 7) for name in names]
        for links in (2, 3):  # After the second failure, the agent knows the task.
            master.order(*orders)
            await master.until_welcomed(links)
        given_up = await master.until_reported("poison", TaskState.ERROR)
        assert "a bug in the agent; see core_failed in the agent's log" in given_up.message
        master.order(*orders)
        for name in ("good", "better"):
            await master.until_reported(name, TaskState.FINISHED)
        master.kill("before")
        killed = await master.until_reported("before", TaskState.KILLED)
        assert killed.sequence == running.sequence + 1
        assert master.links == 3
        assert agent.process.poll() is None

    tell(tmp_path, story, program=("-c", AGENT_WITH_A_BUG))


def test_a_job_shows_why_an_agent_has_refused_an_instance(tmp_path: Path) -> None:
    """The master accepts the job, and an agent of another version cannot read a part of it."""
    items = tmp_path / "items"
    items.write_text("old\nold\nnew\n")
    with running_master(tmp_path) as master:
        address = master.told("grpc")

        def trimast(*arguments: str) -> str:
            variables = {"TRIMAST_MASTERS": address}
            return CliRunner().invoke(cli, arguments, env=variables, catch_exceptions=False).stdout

        agent = AgentProcess(tmp_path, address, program=("-c", AGENT_OF_AN_EARLIER_VERSION))
        try:
            # A refusal cancels the job, so the other instances must finish before it.
            command = ("--max-parallel", "1", "--", "sh", "-c", "echo $TRIMAST_ITEM")
            trimast("submit", "--name", "odd", "--each-line", str(items), *command)
            trimast("job", "wait", "odd")
            assert "refused: this version knows nothing new" in trimast("job", "show", "odd")
            assert trimast("job", "logs", "odd").split() == ["old", "old"]
            assert agent.log.read_text().count("link_opened") == 1
        finally:
            asyncio.run(agent.stop_all())
