"""Requests about jobs, and the validation of their descriptions."""

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import structlog
from msgspec.structs import fields

from master.leader.events import CommandRequested, LeaderEvent, PauseRequested
from master.registry.agents import DrainAgent, RemoveAgent
from master.registry.command import Command
from master.registry.jobs.records import JobRecord
from master.registry.jobs.submission import ControlJob, JobAction
from master.registry.records import Drain
from master.registry.state import RegistryState
from master.registry.tasks import RequestKill
from master.server.leadership import ActiveLeader
from master.server.operator_requests import OperatorRequests
from trimast.mesos.codecs.tasks import task_info_from_proto, task_info_to_proto
from trimast.model.encodable import validate_storable
from trimast.model.ids import ID_CHARS_MAX, AgentId, FrameworkId, JobName, TaskId
from trimast.model.jobs.info import JobInfo, run_info, task_of
from trimast.model.jobs.names import LAST
from trimast.model.jobs.parser import job_from_fields
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.task import TaskInfo
from trimast.process.clock import wall_ms

log = structlog.get_logger()

DESCRIPTION_BYTES_MAX: Final = 1024 * 1024
REASON_CHARS_MAX: Final = 1_000
"""The limit for the reason of an action, which is stored with the job."""


class JobRefused(Exception):
    """A request was refused; the text contains the reason."""

    def __init__(self, reason: RefusalReason, message: str) -> None:
        super().__init__(message)
        self.reason = reason


class JobRequests:
    """The handlers of job requests.

    All methods may raise JobRefused. Those that commit a change may also raise `LeadershipLost`.
    """

    def __init__(self, operator_requests: OperatorRequests) -> None:
        self._operator_requests = operator_requests

    async def control(self, leader: ActiveLeader, name: str, action: str, reason: str) -> None:
        if action not in {known.value for known in JobAction}:
            known = ", ".join(known.value for known in JobAction)
            raise JobRefused(RefusalReason.INVALID, f"unknown action {action!r}; use {known}")
        if len(reason) > REASON_CHARS_MAX:
            message = f"why: has more than {REASON_CHARS_MAX} characters"
            raise JobRefused(RefusalReason.INVALID, message)
        if action == JobAction.RESTART and self.find(leader, name).ended_at_ms is not None:
            message = f"{name} has finished, so it cannot be restarted: submit it again"
            raise JobRefused(RefusalReason.NOTHING_TO_DO, message)
        await self._commit(leader, ControlJob(JobName(name), JobAction(action), reason))
        log.info("job_action_requested", job=name, action=action, reason=reason)

    async def drain(
        self, leader: ActiveLeader, agent_id: str, *, activate: bool, deadline_ms: int | None
    ) -> None:
        drain = None
        if not activate:
            drain = Drain(None if deadline_ms is None else wall_ms() + deadline_ms)
        await self._commit(leader, DrainAgent(AgentId(agent_id), drain))

    async def remove_agent(self, leader: ActiveLeader, agent_id: str) -> None:
        await self._commit(leader, RemoveAgent(AgentId(agent_id)))

    async def kill(self, leader: ActiveLeader, framework_id: str, task_id: str) -> None:
        await self._commit(leader, RequestKill(FrameworkId(framework_id), TaskId(task_id), None))

    async def pause(
        self, leader: ActiveLeader, framework_id: str, task_id: str, *, paused: bool
    ) -> None:
        key = FrameworkId(framework_id), TaskId(task_id)
        await self._submit(leader, lambda number: PauseRequested(number, *key, paused))

    async def record(self, leader: ActiveLeader, action: str) -> None:
        """See `OperatorRequests.record`."""
        await self._operator_requests.record(leader, action)

    def find(self, leader: ActiveLeader, name: str) -> JobRecord:
        """Return the named job. `last` names the latest job that was not started by a cron job."""
        records = leader.state.registry.jobs.records
        if name == LAST:
            name = next((each for each, job in reversed(records.items()) if not job.is_run), name)
        job = records.get(JobName(name)) or leader.state.registry.jobs.past.get(JobName(name))
        if job is None:
            raise JobRefused(RefusalReason.JOB_UNKNOWN, f"there is no job {name}")
        return job

    async def _commit(self, leader: ActiveLeader, command: Command) -> None:
        """Commit a command idempotently, since clients retry if a failover loses the response."""
        await self._submit(leader, lambda number: CommandRequested(number, command))

    async def _submit(self, leader: ActiveLeader, event: Callable[[int], LeaderEvent]) -> None:
        response = await self._operator_requests.execute(leader, event)
        outcome = response.outcome
        if isinstance(outcome, Refused) and outcome.reason is not RefusalReason.NOTHING_TO_DO:
            raise JobRefused(outcome.reason, outcome.detail)


def parse_job(description: str) -> JobInfo:
    """Parse and validate a job description, or raise JobRefused."""
    fields = parse_description(description)
    try:
        job = job_from_fields(fields)
        check_launchable(job)
    except ValueError as error:
        raise JobRefused(RefusalReason.INVALID, str(error)) from None
    if not job.name:
        raise JobRefused(RefusalReason.INVALID, "name: is required")
    return job


def parse_description(description: str) -> Mapping[str, Any]:
    if len(description.encode()) > DESCRIPTION_BYTES_MAX:
        message = f"the description has more than {DESCRIPTION_BYTES_MAX} bytes"
        raise JobRefused(RefusalReason.INVALID, message)
    try:
        fields = json.loads(description)
    except (ValueError, RecursionError) as error:
        message = f"the description is not valid JSON: {error}"
        raise JobRefused(RefusalReason.INVALID, message) from None
    if not isinstance(fields, dict):
        raise JobRefused(RefusalReason.INVALID, "the description must be a JSON object")
    return fields


ATTEMPT_MAX: Final = 10**9
PORT_MAX: Final = 65_535


def check_launchable(job: JobInfo) -> None:
    """Check the job before it is proposed, so that it cannot fail later on every agent.

    Raises:
        ValueError: A field cannot be stored, or an agent would reject or misread it. The message
            names the field.
    """
    error = validate_storable(job)
    if error is not None:
        raise ValueError(error)
    task = _largest_task(job)
    _check_round_trip(task, task_info_from_proto(task_info_to_proto(task)))


def _largest_task(job: JobInfo) -> TaskInfo:
    """Return the task of the instance with the longest item, with everything that masters add."""
    number = max(range(len(job.items)), key=lambda n: len(job.items[n]), default=job.count - 1)
    ports = tuple(range(PORT_MAX - job.ports + 1, PORT_MAX + 1))
    task = task_of(job, number, ATTEMPT_MAX, AgentId("x" * ID_CHARS_MAX), ports)
    return run_info(job, number, ATTEMPT_MAX, task)


def _check_round_trip(sent: TaskInfo, received: TaskInfo) -> None:
    for each in fields(sent):
        before: Any = getattr(sent, each.name)
        after: Any = getattr(received, each.name)
        if before != after:
            raise ValueError(f"{each.name}: {before!r} would be read as {after!r}")


class JobWaiters:
    """The requests that wait for jobs to finish. Call `changed` after each job command."""

    def __init__(self, registry: RegistryState) -> None:
        self._registry = registry
        self._waiting: dict[asyncio.Future[None], set[JobName]] = {}
        self._is_due = False

    async def wait(self, names: Sequence[JobName], timeout_s: float, *, for_all: bool) -> None:
        """Wait until all or any of the jobs have finished or are gone, or until the timeout."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        if not timeout_s or not (for_all or (names and all(map(self._is_open, names)))):
            return
        groups = ({name} for name in filter(self._is_open, names)) if for_all else [set(names)]
        for group in groups:
            finished = loop.create_future()
            self._waiting[finished] = group
            try:
                await asyncio.wait([finished], timeout=deadline_s - loop.time())
            finally:
                del self._waiting[finished]
            if not finished.done():
                return

    def changed(self) -> None:
        if self._waiting and not self._is_due:
            self._is_due = True
            asyncio.get_running_loop().call_soon(self._wake)

    def _wake(self) -> None:
        self._is_due = False
        ended = self._registry.jobs.finished.keys()
        for finished, names in self._waiting.items():
            # This iterates over the smaller collection, and at most 1,000 finished jobs are kept.
            if not finished.done() and not ended.isdisjoint(names):
                finished.set_result(None)

    def _is_open(self, name: JobName) -> bool:
        job = self._registry.jobs.records.get(name)
        return job is not None and job.ended_at_ms is None
