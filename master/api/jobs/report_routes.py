"""The routes that summarize work: reports, timelines, events, instances and definitions."""

import re
from collections.abc import Callable, Generator, Hashable, Iterator
from functools import partial
from time import monotonic, perf_counter
from typing import Annotated, Any, Final, Literal, TypeVar

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from trimast.auth.principal import current_principal, current_user
from trimast.master.api.access.redaction import may_read_output, redact_report, without_output
from trimast.master.api.errors import ApiError
from trimast.master.api.jobs.names import find_job, show_name
from trimast.master.api.jobs.routes import find_like, refresh_job
from trimast.master.api.pages import Listing, PageRequest
from trimast.master.api.router import Call, Count, route
from trimast.master.registry.jobs.names import qualify_name
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import TaskRecord
from trimast.master.views.event_rows import EventRow, select_events
from trimast.master.views.events import Subject
from trimast.master.views.history import ClusterHistory
from trimast.master.views.jobs.attempts import InstanceStates
from trimast.master.views.jobs.definition import define_job
from trimast.master.views.jobs.failure_groups import item_of
from trimast.master.views.jobs.instance_rows import InstanceRow, instance_row
from trimast.master.views.jobs.report import JobReport, report_job
from trimast.master.views.jobs.rows import count_calls
from trimast.master.views.jobs.timeline import Timeline, build_timeline
from trimast.model.access import Verb
from trimast.model.jobs.info import items_of
from trimast.model.jobs.items import JobItems
from trimast.model.status_update import CallCounts
from trimast.process.clock import wall_ms
from trimast.process.event_loop import run_in_slices
from trimast.process.fair_slots import FairSlots
from trimast.process.shared_calls import SharedCalls

REUSE_FACTOR: Final = 50
"""A summary is reused for this many times as long as it took, so it costs 2 % of a core at most."""
CACHE_ENTRIES_MAX: Final = 100
CLUSTER_RANGE_MS: Final = 15 * 60_000
_Result = TypeVar("_Result")


class JobDefinition(Struct, frozen=True):
    """What a job runs.

    Attributes:
        fields: The main job fields, without most that have their default value. `memory` is in MiB,
            `env` has only the names, and `items` the first 20. Users who may not read the job's
            output do not get `command`, `cwd`, `env`, `items`, `health` and `provenance`.
        may_read_output: Whether the caller may read the job's output and files.
        may_control: Whether the caller may cancel, hold and retry the job.
        qualified_name: A name that means this job to every user, such as `ann/fit`.
    """

    fields: dict[str, Any]
    may_read_output: bool
    may_control: bool
    qualified_name: str


class _Entry(Struct):
    summary: Any
    until_s: float


class SummaryCache:
    """Shares slow summaries among requests, and computes one at a time."""

    def __init__(self) -> None:
        self._entries: dict[Hashable, _Entry] = {}
        self._computations = SharedCalls[_Entry](cancels_abandoned=False)
        self._turn = FairSlots("reports", 1)

    async def get(
        self, key: Hashable, steps: Callable[[], Generator[None, None, _Result]], *, is_final: bool
    ) -> _Result:
        """Return a recent result of `steps`, or any earlier one if it `is_final`."""
        entry = self._entries.pop(key, None)
        if entry is None or monotonic() >= entry.until_s:
            compute = partial(self._compute, key, steps, is_final=is_final)
            entry = await self._computations.join(key, compute)
        else:
            self._entries[key] = entry  # It is now the most recently used entry.
        summary: _Result = entry.summary
        return summary

    async def _compute(
        self, key: Hashable, steps: Callable[[], Generator[None, None, Any]], *, is_final: bool
    ) -> _Entry:
        async with self._turn.hold(current_user()):
            began_s = perf_counter()
            summary = await run_in_slices(steps())
            reuse_s = REUSE_FACTOR * (perf_counter() - began_s)
        if is_final:
            reuse_s = float("inf")
        entry = _Entry(summary, monotonic() + reuse_s)
        self._entries[key] = entry
        if len(self._entries) > CACHE_ENTRIES_MAX:
            del self._entries[next(iter(self._entries))]
        return entry


class ReportRoutes:
    def __init__(self, history: ClusterHistory, now_ms: Callable[[], int] = wall_ms) -> None:
        self._history = history
        self._now_ms = now_ms
        self._cache = SummaryCache()

    @route("GET", "/v1/jobs/{name}/report", Verb.VIEW)
    async def report_job(self, call: Call, name: str) -> JobReport:
        """Summarize a job: failure groups, durations, resource usage, and the time left.

        Args:
            name: The name of the job, or `last`.
        """
        job = find_job(call, name)

        def steps() -> Generator[None, None, JobReport]:
            current = refresh_job(call, job)
            counted = count_calls(call.state, current)
            calls: CallCounts | None = None
            if counted:
                calls = CallCounts(counted.done, counted.failed)
            agents = None if call.state is None else call.state.agents
            return report_job(call.registry, current, calls, self._now_ms(), agents)

        is_final = job.ended_at_ms is not None
        report = await self._cache.get(_version_of(job), steps, is_final=is_final)
        age_ms = 0
        if not is_final:
            # The report may come from the cache, so its times are advanced to the present.
            age_ms = max(0, self._now_ms() - report.at_ms)
        timing = report.timing
        left_ms = timing.left_ms and max(0, timing.left_ms - age_ms)
        timing = replace(timing, elapsed_ms=timing.elapsed_ms + age_ms, left_ms=left_ms)
        return redact_report(job, replace(report, timing=timing))

    @route("GET", "/v1/jobs/{name}/definition", Verb.VIEW)
    async def define_job(self, call: Call, name: str) -> JobDefinition:
        """Show what a job runs, and with which resources.

        Args:
            name: The name of the job, or `last`.
        """
        job = find_job(call, name)
        may_read = may_read_output(job.owner)
        may_control = current_principal().validate_permission(Verb.CONTROL, job.owner) is None
        show = partial(show_name, call.registry)
        fields = define_job(job, may_read_output=may_read, show=show)
        return JobDefinition(fields, may_read, may_control, qualify_name(job))

    @route("GET", "/v1/jobs/{name}/items", Verb.VIEW)
    async def show_job_items(self, call: Call, name: str) -> JobItems:
        """Show the items or parameters of all instances, or none if you may not read their output.

        Args:
            name: The name of the job, or `last`.
        """
        job = find_job(call, name)
        if not may_read_output(job.owner):
            return JobItems()
        return items_of(job.info)

    @route("GET", "/v1/jobs/{name}/instances", Verb.VIEW)
    async def list_instances(
        self,
        call: Call,
        name: str,
        *,
        state: Literal["waiting", "running", "done", "failed", "cancelled"] | None = None,
        agent_id: str = "",
        item: Annotated[str, msgspec.Meta(max_length=1_000)] = "",
        like: Count | None = None,
        start: Count = 0,
    ) -> Listing[InstanceRow]:
        """List the instances of a job by number.

        Args:
            name: The name of the job, or `last`.
            state: Only instances in this state. `running` includes those that start or stop.
            agent_id: Only instances whose running or deciding attempt is on this agent.
            item: Only instances with this number, or whose item contains this string.
            like: Only the failure group of the failed instance with this number.
            start: Only instances with this number or a higher one.
        """
        job = find_job(call, name)
        registry = call.registry
        group: set[int] | None = None
        if like is not None:
            group = set(await find_like(call, job, like))
        size = 0
        if job.schedule is None:
            size = max(job.info.count, job.next)
        letters = InstanceStates(registry, job, 0, size).letters
        records = registry.jobs.attempts.of(job.info.name)
        if state:
            pattern = state[0]
        elif group is not None:
            pattern = "f"  # A failure group has only failed instances.
        else:
            pattern = "."
        wanted = re.compile(pattern)

        def seek(page: PageRequest) -> Iterator[int]:
            after: int | None = None
            if re.fullmatch("[0-9]{7}", page.after):
                after = int(page.after)
            if page.reverse:
                end = size if after is None else min(size, after)
                return (
                    end - 1 - match.start() for match in wanted.finditer(letters[start:end][::-1])
                )
            return (match.start() for match in wanted.finditer(letters, max(start, after or 0)))

        def find_agent(number: int) -> str:
            if letters[number] == "r":
                return instance_row(registry, refresh_job(call, job), number).agent_id
            if letters[number] not in "df":
                return ""
            latest = records.latest(number)
            if latest is None:
                return ""
            return latest.agent_id

        def build_row(number: int) -> InstanceRow:
            return without_output(job, [instance_row(registry, refresh_job(call, job), number)])[0]

        may_read = may_read_output(job.owner)  # Otherwise a search would reveal the items.
        return Listing(
            seek,
            key=lambda number: f"{number:07d}",
            row=build_row,
            matches=lambda number: (
                (group is None or number in group)
                and (not item or item == str(number) or (may_read and item in item_of(job, number)))
                and (not agent_id or agent_id == find_agent(number))
            ),
        )

    @route("GET", "/v1/jobs/{name}/timeline", Verb.VIEW)
    async def show_job_timeline(
        self, call: Call, name: str, *, from_ms: Count = 0, to_ms: Count = 0, agent_id: str = ""
    ) -> Timeline:
        """Show where and when the attempts of a job ran. For a cron job, those of its runs.

        Args:
            name: The name of the job, or `last`.
            from_ms: The start of the range, in milliseconds since the Unix epoch; 0 for the
                submission.
            to_ms: The end of the range; 0 for the end of the job, or the present.
            agent_id: Only this agent.
        """
        job = find_job(call, name)
        registry = call.registry
        _check_range(from_ms, to_ms)

        def steps() -> Generator[None, None, Timeline]:
            names = job.schedule.runs if job.schedule is not None else [job.info.name]
            jobs = list(filter(None, map(registry.jobs.find, names)))
            tasks = [
                registry.task_of_instance(job_name, number)
                for job_name in names
                for number, instance in registry.jobs.instances.get(job_name, {}).items()
                if instance.is_running
            ]
            begin_ms = from_ms or min(shown_job.submitted_at_ms for shown_job in jobs or [job])
            return self._build(
                call,
                jobs,
                tasks,
                from_ms=begin_ms,
                to_ms=to_ms or job.ended_at_ms,
                agent_id=agent_id,
            )

        key = (_version_of(job), from_ms, to_ms, agent_id)
        return await self._cache.get(key, steps, is_final=job.ended_at_ms is not None)

    @route("GET", "/v1/timeline", Verb.VIEW)
    async def show_timeline(
        self, call: Call, *, from_ms: Count = 0, to_ms: Count = 0, agent_id: str = ""
    ) -> Timeline:
        """Show where and when the attempts of all listed jobs ran, and the tasks that run now.

        Args:
            from_ms: The start of the range, in milliseconds since the Unix epoch. With 0, it is the
                earliest submission of the jobs of the last 15 minutes, but no earlier than that.
            to_ms: The end of the range; 0 for the present.
            agent_id: Only this agent.
        """
        registry = call.registry
        _check_range(from_ms, to_ms)

        def steps() -> Generator[None, None, Timeline]:
            jobs = registry.jobs.list_attempted()
            end_ms = to_ms or self._now_ms()
            limit_ms = end_ms - CLUSTER_RANGE_MS
            recent = (job for job in jobs if job.next and (job.ended_at_ms or end_ms) > limit_ms)
            first_ms = min((job.submitted_at_ms for job in recent), default=limit_ms)
            begin_ms = from_ms or max(limit_ms, min(first_ms, end_ms - 10_000))
            return self._build(
                call,
                jobs,
                list(registry.tasks.values()),
                from_ms=begin_ms,
                to_ms=end_ms,
                agent_id=agent_id,
            )

        return await self._cache.get((from_ms, to_ms, agent_id), steps, is_final=False)

    @route("GET", "/v1/events", Verb.VIEW)
    async def list_events(
        self,
        call: Call,
        *,
        search: Annotated[str, msgspec.Meta(max_length=200)] = "",
        subject: Subject | None = None,
        group: str = "",
        fold: bool = False,
    ) -> Listing[EventRow]:
        """List the last 10,000 events, oldest first.

        Args:
            search: Only events whose id, state, detail or agent contains this, in any case.
            subject: Only events about this kind of thing.
            group: Only the events of `job/NAME`, or of the tasks of `framework/ID`.
            fold: List each group once, with its latest event and a summary.
        """
        events = self._history.ring.after(0)
        steps = select_events(events, search=search, subject=subject, group=group, fold=fold)
        return Listing(
            await run_in_slices(steps),
            key=lambda row: f"{row.event.index:016d}.{row.position:06d}",
            row=lambda row: row,
        )

    def _build(
        self,
        call: Call,
        jobs: list[JobRecord],
        tasks: list[TaskRecord],
        from_ms: int,
        to_ms: int | None,
        agent_id: str,
    ) -> Generator[None, None, Timeline]:
        now_ms = self._now_ms()
        return build_timeline(
            call.registry,
            self._history,
            jobs,
            tasks,
            from_ms=from_ms,
            to_ms=max(from_ms + 1, to_ms or now_ms),
            agent_id=agent_id,
            now_ms=now_ms,
        )


def _version_of(job: JobRecord) -> Hashable:
    """Return a value that changes when a job finishes, is retried or is replaced."""
    return job.info.name, job.index, job.ended_at_ms, job.first_attempt


def _check_range(from_ms: int, to_ms: int) -> None:
    if 0 < to_ms <= from_ms:
        raise ApiError(400, f"to_ms: must be later than from_ms ({from_ms}), not {to_ms}")
