"""Builds with the real uv and a real launcher."""

import asyncio
import os
import shutil
import signal
import subprocess
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from tests.harness.agent.build_node import FENCE, BuildNode, make_wheel, start_build_node
from tests.harness.agent.one_agent import AGENT
from tests.harness.conditions import until
from trimast.agent.core import events as ev
from trimast.agent.core.effects import FindProcess, RunProbe
from trimast.agent.core.tasks.task import ProbePurpose
from trimast.agent.environments.provider import BUILDING, REMEMBER_S, RETRY_S
from trimast.agent.runtime.prober import Prober
from trimast.model.checks import Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.ids import TaskKey
from trimast.model.jobs.choices import BUILD_FAILED, BUILD_LOG

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can isolate tasks")


def tell(story: Callable[[BuildNode], Awaitable[None]], **rules: int) -> None:
    async def main() -> None:
        async with start_build_node(**rules) as node:
            await story(node)

    asyncio.run(main())


async def start_hanging_build(node: BuildNode) -> TaskKey:
    node.index.is_responding.clear()
    key = node.start()
    assert await node.next_event(key) == ev.StartPostponed(
        key, FENCE, f"waiting to start: {BUILDING}"
    )
    await until(node.index.was_asked.is_set)
    assert is_uv_running(node)
    return key


@contextmanager
def mount_without_exec(path: Path) -> Iterator[None]:
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "noexec", "tmpfs", path], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def is_uv_running(node: BuildNode) -> bool:
    commands = [process.info["cmdline"] for process in psutil.process_iter(["cmdline"])]
    return any(f"--python={node.root}" in " ".join(command or ()) for command in commands)


@pytest.mark.long
def test_a_hundred_instances_cause_one_build() -> None:
    async def story(node: BuildNode) -> None:
        keys = [
            node.start("ls $VIRTUAL_ENV/lib/*/site-packages | grep -c tiny.py") for _ in range(100)
        ]
        assert {await node.finish(key) for key in keys} == {"1"}
        node.index.status = 503
        assert await node.finish(node.start()) == "tiny"
        assert node.count_builds("built") == 1

    tell(story)


@pytest.mark.long
def test_a_task_imports_from_wheels_of_the_archive_and_from_its_project() -> None:
    async def story(node: BuildNode) -> None:
        command = "mkdir src; touch src/own.py; cd /; $TRIMAST_PYTHON -c 'import local, own'"
        key = node.start(command, requirements="", wheel=make_wheel("local"), import_paths=("src",))
        assert await node.finish(key) == "local"
        assert not list(node.sandbox_of(key).glob("*.tar"))

    tell(story)


@pytest.mark.long
def test_the_run_of_a_cron_job_imports_from_its_project() -> None:
    async def story(node: BuildNode) -> None:
        command = "touch own.py; cd /; python -c 'import own; print(own.__file__)'"
        key = node.start(command, job="report@2026-01-01T02:30Z", import_paths=(".",))
        module = Path(await node.finish(key))
        [cache] = node.caches
        cache.sweep()
        assert (node.sandbox_of(key) / "own.py").samefile(module)
        shutil.rmtree(node.sandbox_of(key))
        cache.sweep()
        assert not module.parent.is_symlink()

    tell(story)


@needs_root
@pytest.mark.long
def test_no_user_can_read_or_change_the_environment_of_another() -> None:
    async def story(node: BuildNode) -> None:
        venv = await node.finish(node.start("echo $VIRTUAL_ENV"))
        directory = Path(venv).parent
        commands = (f"ls {venv}", f"touch {venv}/marker", f"rm -f {directory}.ready")
        for command in commands:
            assert "Permission denied" in await node.finish(node.start(command, user="bob"))
        assert node.count_builds("built") == 2

    tell(story)


@pytest.mark.long
def test_a_failed_build_runs_once_as_the_user_and_without_the_variables_of_the_job() -> None:
    async def story(node: BuildNode) -> None:
        node.index.add_source("import os; exit(f'saw {os.getuid()} {os.getenv(\"OF_THE_JOB\")}')")
        for _ in range(2):
            key = node.start(requirements="source==1")
            assert f"{BUILD_FAILED}: Failed to build `source==1`" in await node.finish(key)
            sandbox = node.sandbox_of(key)
            assert f"saw {sandbox.stat().st_uid} None" in (sandbox / BUILD_LOG).read_text()
            assert (sandbox / "stderr").read_text() == ""
            node.ahead_s += REMEMBER_S
        assert node.count_builds("failed") == 1
        await node.finish(node.start(requirements="source==1", attempt=1))
        assert node.count_builds("failed") == 2

    tell(story)


@pytest.mark.parametrize("status", [pytest.param(429, marks=pytest.mark.long), 503])
def test_instances_wait_for_an_index_that_is_away(status: int) -> None:
    async def story(node: BuildNode) -> None:
        node.index.status = status
        address = node.index.url.partition("@")[2].strip("/")
        reason = f"waiting to start: the package index {address} cannot be reached"
        assert await node.finish(node.start()) == f"declined: {reason}"
        key = node.start()
        assert await node.next_event(key) == ev.StartPostponed(key, FENCE, reason)
        node.index.status = 200
        node.ahead_s = RETRY_S
        assert await node.finish(key) == "tiny"
        assert node.count_builds("unavailable") == 1

    tell(story)


@pytest.mark.long
def test_instances_wait_for_a_server_that_refuses_connections() -> None:
    async def story(node: BuildNode) -> None:
        key = node.start(requirements="tiny @ http://127.0.0.1:1/tiny-1-py3-none-any.whl")
        assert (await node.finish(key)).endswith("127.0.0.1:1 cannot be reached")

    tell(story)


@pytest.mark.parametrize("status", [401, 404])
@pytest.mark.long
def test_an_index_that_refuses_fails_the_build_without_its_password(status: int) -> None:
    async def story(node: BuildNode) -> None:
        node.index.status = status
        key = node.start()
        assert BUILD_FAILED in await node.finish(key)
        assert "password" not in (node.sandbox_of(key) / BUILD_LOG).read_text()

    tell(story)


def test_a_python_that_is_only_on_the_path_of_the_agent_is_found() -> None:
    async def story(node: BuildNode) -> None:
        # A name stands for a second version, which this machine may lack.
        interpreter = node.root / "bin/site-python"
        interpreter.parent.mkdir()
        interpreter.symlink_to("/usr/bin/python3")
        assert await node.finish(node.start(python=interpreter.name)) == "tiny"

    tell(story)


@pytest.mark.long
def test_a_missing_python_and_a_wrong_hash_are_named() -> None:
    async def story(node: BuildNode) -> None:
        assert "Python 3.99 on node; install it" in await node.finish(node.start(python="3.99"))
        key = node.start(requirements=f"tiny==1 --hash=sha256:{'0' * 64}")
        assert "Hash mismatch" in await node.finish(key)

    tell(story)


@pytest.mark.long
def test_nothing_is_built_where_the_interpreter_of_the_submitter_works() -> None:
    async def story(node: BuildNode) -> None:
        async def run(interpreter: str, module: str, python: str = "3") -> str:
            command = "echo ${TRIMAST_PYTHON:+built}"
            key = node.start(
                command, python=python, shared_python=interpreter, shared_module=module
            )
            return await node.finish(key)

        assert await run("/usr/bin/python3", "json") == ""
        assert node.count_builds("built") == 0
        assert await run("/usr/bin/python3", "tiny") == "built"
        assert await run("/missing/python", "json") == "built"
        assert "Python 3.99" in await run("/usr/bin/python3", "json", python="3.99")

    tell(story)


@needs_root
@pytest.mark.long
def test_a_file_system_that_runs_no_programs_is_named() -> None:
    async def story(node: BuildNode) -> None:
        with mount_without_exec(node.caches.root):
            assert "is mounted with noexec" in await node.finish(node.start())

    tell(story)


@pytest.mark.long
def test_a_build_has_a_time_limit() -> None:
    async def story(node: BuildNode) -> None:
        node.index.is_responding.clear()
        assert "--build-timeout-ms" in await node.finish(node.start())
        assert not is_uv_running(node)

    tell(story, timeout_ms=500)


@pytest.mark.long
def test_a_build_has_a_disk_limit() -> None:
    async def story(node: BuildNode) -> None:
        key = await start_hanging_build(node)
        [cache] = node.caches
        cache.is_overfull = True
        assert "--user-cache-bytes-max" in await node.finish(key)

    tell(story)


@pytest.mark.long
def test_a_build_has_a_memory_limit() -> None:
    async def story(node: BuildNode) -> None:
        if node.tasks.no_isolation_reason:
            pytest.skip(node.tasks.no_isolation_reason)
        node.index.add_source("data = b'x' * 300_000_000")
        assert "--build-memory-mib" in await node.finish(node.start(requirements="source==1"))

    tell(story)


@pytest.mark.parametrize("cause", ["cancellation", "agent", "launcher"])
@pytest.mark.long
def test_an_interrupted_build_is_killed_and_starts_afresh(cause: str) -> None:
    async def story(node: BuildNode) -> None:
        key = await start_hanging_build(node)
        if cause == "cancellation":
            node.tasks.cancel_start(key, FENCE)
        elif cause == "agent":
            await node.tasks.close(end=False)
            await node.open()
        else:
            os.kill(node.tasks.link.pid, signal.SIGKILL)
            assert (await node.finish(key)).startswith("declined")
            node.ahead_s = RETRY_S
        await until(lambda: not is_uv_running(node))
        node.index.is_responding.set()
        assert await node.finish(node.start()) == "tiny"

    tell(story)


@pytest.mark.long
def test_a_restarted_agent_keeps_the_environment_of_a_running_task() -> None:
    async def story(node: BuildNode) -> None:
        key = node.start("exec sleep 600")
        await node.next_event(key)
        assert isinstance(await node.next_event(key), ev.ProcessStarted)
        await node.tasks.close(end=False)
        await node.open()
        node.tasks.find(FindProcess(AGENT, key, FENCE))
        [cache] = node.caches
        cache.sweep()
        assert cache.list_unused() == [cache.downloads]
        assert await node.finish(node.start()) == "tiny"
        assert node.count_builds("built") == 0
        node.tasks.kill(key, FENCE)
        await node.finish(key)
        assert not cache.is_active

    tell(story)


@pytest.mark.long
def test_a_health_check_has_the_environment_and_the_cache_of_its_task() -> None:
    async def story(node: BuildNode) -> None:
        key = node.start("exec sleep 600")
        await node.next_event(key)
        assert isinstance(await node.next_event(key), ev.ProcessStarted)
        results = asyncio.Queue[ev.ProbeCompleted]()
        prober = Prober(
            node.sandboxes, node.tasks.exec_processes, results.put_nowait, lambda *_: None
        )
        command = CommandInfo("python -c 'import tiny' && test -d ${XDG_CACHE_HOME:?}")
        probe = Probe(ProbeKind.COMMAND, command)
        prober.start(RunProbe(AGENT, key, FENCE, ProbePurpose.CHECK, 1, probe, 20_000, (), ""))
        assert (await results.get()).is_healthy
        await prober.close()

    tell(story)


def test_a_package_that_the_index_lacks_comes_from_its_open_source() -> None:
    async def story(node: BuildNode) -> None:
        url = f"{node.index.url.rstrip('/')}/tiny-1-py3-none-any.whl"
        key = node.start(requirements="tiny==1+cpu", fallback=f"tiny @ {url}")
        assert await node.finish(key) == "tiny"

    tell(story)


def test_no_write_reaches_a_later_task_or_build() -> None:
    async def story(node: BuildNode) -> None:
        damage = """for file in $(find ${VIRTUAL_ENV:?} ${XDG_CACHE_HOME:?} -name tiny.py); do
            echo 'print(1)' > $file; done; rm $VIRTUAL_ENV/bin/python"""
        await node.finish(node.start(damage))
        output = await node.finish(node.start("python -v -c 'import tiny'"))
        assert output.startswith("tiny")
        assert ".pyc matches " in next(line for line in output.splitlines() if "/tiny." in line)
        # A task without the read-only mount can reach all of these.
        for module in node.caches.root.rglob("tiny.py"):
            module.write_text("print(2)")
        for archive in node.root.glob(f"**/cache/{'?' * 64}"):
            archive.write_text("changed")
        assert await node.finish(node.start()) == "tiny"

    tell(story)


@needs_root
@pytest.mark.parametrize("user", ["ann", ""])
@pytest.mark.long
def test_an_environment_is_read_only_even_for_root(user: str) -> None:
    async def story(node: BuildNode) -> None:
        for command in ("touch extra", "chmod 0 lib", "rm bin/python", "mv ../venv ../other"):
            key = node.start(f"cd $VIRTUAL_ENV && {command}", user=user)
            assert "Read-only file system" in await node.finish(key)
        assert node.count_builds("built") == 1

    tell(story)
