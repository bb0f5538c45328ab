"""Unpacks small archives in a thread, and has the launcher start a process for all others.

See docs/decisions/0128-work-whose-size-a-user-chooses.md.
"""

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from msgspec import msgpack

from trimast.agent.core.container_ids import cgroup_name
from trimast.agent.core.limits import OOM_SCORE_WITHOUT_REQUEST
from trimast.agent.launcher.cgroups.interface import Bounds
from trimast.agent.launcher.messages import Restrictions, StartTask, TaskReport
from trimast.agent.sandbox.fetcher import unpack_worker
from trimast.agent.sandbox.fetcher.archives import NotSmall, unpack
from trimast.agent.sandbox.fetcher.sandbox_tree import SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed, FetchRules, Unavailable
from trimast.agent.sandbox.fetcher.transfer import StopFlag, run_stoppable
from trimast.agent.sandbox.fetcher.unpack_worker import UnpackRequest, UnpackResponse
from trimast.agent.sandbox.file_offers import offer_files
from trimast.agent.sandbox.steps import new_step_id, plan_step_bounds
from trimast.model.command import Uri
from trimast.process.fair_slots import FairSlots
from trimast.process.modules import isolated_module_command
from trimast.process.system_calls import memfd_create

WORKERS_MAX: Final = 8
_INTERRUPTED: Final = "unpacking it was interrupted"
_INHERITED_VARIABLES: Final = ("LD_LIBRARY_PATH", "LANG", "LC_ALL", "LC_CTYPE")
"""The variables that let Python start, and encode file names as the agent does."""

RunStep = Callable[[StartTask], Awaitable[TaskReport]]
"""Runs a process until it exits, as `StepRunner.run` does."""


class Unpacker:
    """Unpacks the archives of all tasks.

    Args:
        directory: It gets a socket for each process. It must be private to the agent, and be
            emptied when that starts.
    """

    def __init__(
        self, directory: Path, rules: FetchRules, pool: Executor, run_step: RunStep
    ) -> None:
        self._directory = directory
        self._rules = rules
        self._pool = pool
        self._run_step = run_step
        self._slots = FairSlots("processes that unpack archives", WORKERS_MAX)

    async def unpack(
        self, uri: Uri, source: int, tree: SandboxTree, *, user: str, bounds: Bounds | None
    ) -> None:
        """Unpack the open archive of a URI. Raises FetchFailed, Unavailable, OSError.

        Args:
            bounds: The limits of the task's cgroup, or None if it has none.
        """
        kind = uri.archive_kind
        assert kind is not None
        rules = self._rules
        stop = StopFlag()
        work = partial(
            unpack, source, kind, uri.path, tree, rules=rules, stop=stop, only_small=True
        )
        with suppress(NotSmall):
            await run_stoppable(self._pool, stop, work)
            return
        # The process starts from the beginning, and replaces the files that the thread has written.
        request = UnpackRequest(
            kind=kind,
            name=uri.path,
            sandbox=bytes(tree.path),
            owner=tree.owner,
            is_bundle=tree.is_bundle,
            created=tree.created,
            created_earlier=tree.created_earlier,
            unpacked_bytes_max=rules.unpacked_bytes_max,
            entries_max=rules.entries_max,
            memory_mib=rules.unpack_memory_mib,
            timeout_ms=rules.timeout_ms,
        )
        async with self._slots.hold(user):
            response = await self._call_worker(request, source, bounds)
        if response.errno is not None:
            raise OSError(response.errno, response.error)
        if response.error:
            raise FetchFailed(response.error)
        tree.created = response.created

    async def _call_worker(
        self, request: UnpackRequest, source: int, bounds: Bounds | None
    ) -> UnpackResponse:
        with os.fdopen(memfd_create("unpack"), "r+b") as channel:
            channel.write(msgpack.encode(request))
            channel.flush()
            try:
                # The alarm of the process is not enough, since its user can suspend it.
                async with asyncio.timeout(request.timeout_ms / 1000):
                    with offer_files(self._directory, [source, channel.fileno()]) as socket_path:
                        report = await self._run_step(self._plan_step(socket_path, bounds))
            except Unavailable:
                raise Unavailable(_INTERRUPTED) from None
            _check_exit(report)
            channel.seek(0)
            return msgpack.decode(channel.read(), type=UnpackResponse)

    def _plan_step(self, socket_path: str, bounds: Bounds | None) -> StartTask:
        launch = new_step_id()
        command = (*isolated_module_command(unpack_worker.__name__), socket_path)
        variables = {name: os.environ[name] for name in _INHERITED_VARIABLES if name in os.environ}
        return StartTask(
            launch=launch,
            program=command[0],
            arguments=command,
            environment=variables,
            directory="/",
            stdout=os.devnull,
            stderr=os.devnull,
            user=None,
            restrictions=Restrictions(no_new_privs=True),
            cgroup="" if bounds is None else cgroup_name(launch),
            # The process limits its own memory. A cgroup would also count the files on a tmpfs.
            bounds=plan_step_bounds(bounds, mem_bytes=None),
            oom_score_adj=OOM_SCORE_WITHOUT_REQUEST,
        )


def _check_exit(report: TaskReport) -> None:
    if report.signal == signal.SIGALRM:
        raise TimeoutError
    if report.signal == signal.SIGTERM:  # The machine is shutting down.
        raise Unavailable(_INTERRUPTED)
    if report.signal is not None:
        raise FetchFailed(f"the process that unpacks it was killed by signal {report.signal}")
    if report.exit_code != 0:
        reason = report.reason or f"exit code {report.exit_code}"
        raise FetchFailed(f"the process that unpacks it has failed: {reason}")
