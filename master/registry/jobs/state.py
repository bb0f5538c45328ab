"""All jobs of the registry, with their open instances. Changed only by `apply`."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import lru_cache
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from trimast.master.registry.collections import add, add_key, add_to, drop_key
from trimast.master.registry.jobs.attempts import AttemptTable
from trimast.master.registry.jobs.bit_sets import bits_of
from trimast.master.registry.jobs.census import JobCensus
from trimast.master.registry.jobs.checkpoint_table import CheckpointTable
from trimast.master.registry.jobs.manifests import ManifestQueue, describe_job
from trimast.master.registry.jobs.outbox import (
    Drop,
    Notification,
    Outbox,
    add_notification,
    find_news,
)
from trimast.master.registry.jobs.records import (
    Instance,
    JobRecord,
    JobState,
    Survivor,
    VersionRecord,
)
from trimast.master.registry.jobs.sizes import size_of, size_of_history, size_of_strings
from trimast.master.registry.jobs.variables import VariableTable
from trimast.model.command import CommandInfo
from trimast.model.ids import AgentId, JobName, TaskKey
from trimast.model.jobs.info import InstanceId, JobInfo
from trimast.model.jobs.names import KEY_MARK, cron_job_of, name_of
from trimast.model.jobs.provenance import summarize_command

FINISHED_JOBS_MAX: Final = 1_000
"""How many finished jobs are listed, besides needed ones; see master/leader/results/eviction.py."""
PAST_JOBS_MAX: Final = 10_000
"""How many results of older finished jobs are kept."""
INDEXES_PER_BLOCK: Final = 32


@dataclass(slots=True)
class JobsState:
    """The jobs and their indexes.

    Attributes:
        records: The jobs by name, oldest first.
        instances: The open instances of each job that has any, by number.
        waiting: The open instances that are waiting for their next attempt.
        prefetched: The open instances that are waiting on their agent for another task to finish.
        ranges: The tasks that claim followers, oldest first.
        claimed: A bit set of those followers.
        postponed: The tasks that wait on their agents to start, or to upload their results.
        failing: The instances of services that have failed since they last ran well.
        surging: The instances of services that have an outgoing attempt.
        running: How many tasks of a job run on each agent, including replaced ones.
        finished: The names of finished jobs.
        past: The results of jobs that were evicted from `records`, oldest first. Users can still
            query them, and other jobs can depend on them.
        dependents: The jobs that depend on each job.
        readers: The unfinished jobs that have each job in their `input_from`.
        numbered: The keys in `records` and `past` that differ from their names, by name. Those of
            replaced jobs are left out, so that their number slows no lookup down.
        awaited: The keys of that kind that are in `dependents`, by name.
        past_of: The names in `past` by owner, oldest first.
        blocks: The names in `records` by `index // INDEXES_PER_BLOCK`, so that a listing can seek.
        sizes: The memory of each job in `records`, in bytes; see `sizes.py`.
        bytes_of: The sum of `sizes` for each owner.
        open_of, finished_of: The number of unfinished and finished `records` of each owner.
        route_claims: The services with each claim of `Routes`, by owner.
        attempts: The finished attempts of the jobs in `records`, and the latest ones in `past`.
        unused_attempts: The next attempt number of recent job names; see `attempt_numbers.py`.
        survivors_on, survivors_of: The survivors of a restore, by agent and by instance.
        variables: The encrypted variables that the jobs in `records` inherit.
        commit_index: The log index of the current command.
        skew_ms: The skew of the current command; see `registry/clock.py`.
    """

    records: dict[JobName, JobRecord] = field(default_factory=dict)
    instances: dict[JobName, dict[int, Instance]] = field(default_factory=dict)
    waiting: dict[JobName, dict[int, None]] = field(default_factory=dict)
    prefetched: dict[JobName, dict[int, None]] = field(default_factory=dict)
    ranges: dict[JobName, dict[TaskKey, None]] = field(default_factory=dict)
    claimed: dict[JobName, int] = field(default_factory=dict)
    postponed: dict[JobName, dict[TaskKey, None]] = field(default_factory=dict)
    failing: dict[JobName, dict[int, None]] = field(default_factory=dict)
    surging: dict[JobName, dict[int, None]] = field(default_factory=dict)
    running: dict[JobName, Counter[AgentId]] = field(default_factory=dict)
    finished: dict[JobName, None] = field(default_factory=dict)
    dependents: dict[JobName, dict[JobName, None]] = field(default_factory=dict)
    readers: dict[JobName, dict[JobName, None]] = field(default_factory=dict)
    past: dict[JobName, JobRecord] = field(default_factory=dict)
    numbered: dict[str, dict[JobName, None]] = field(default_factory=dict)
    awaited: dict[str, dict[JobName, None]] = field(default_factory=dict)
    past_of: dict[str, dict[JobName, None]] = field(default_factory=dict)
    blocks: dict[int, dict[JobName, None]] = field(default_factory=dict)
    sizes: dict[JobName, int] = field(default_factory=dict)
    bytes_of: Counter[str] = field(default_factory=Counter)
    open_of: Counter[str] = field(default_factory=Counter)
    finished_of: Counter[str] = field(default_factory=Counter)
    route_claims: dict[str, dict[str, dict[JobName, None]]] = field(default_factory=dict)
    attempts: AttemptTable = field(default_factory=AttemptTable)
    survivors_on: dict[AgentId, tuple[Survivor, ...]] = field(default_factory=dict)
    survivors_of: dict[JobName, dict[int, dict[Survivor, None]]] = field(default_factory=dict)
    unused_attempts: dict[JobName, int] = field(default_factory=dict)
    manifests: ManifestQueue = field(default_factory=ManifestQueue)
    checkpoints: CheckpointTable = field(default_factory=CheckpointTable)
    outbox: Outbox = field(default_factory=dict)
    dropped_notifications: list[Drop] = field(default_factory=list)
    variables: VariableTable = field(default_factory=VariableTable)
    census: JobCensus = field(default_factory=JobCensus)
    skew_ms: int = field(default=0, repr=False, compare=False)
    commit_index: int = field(default=0, repr=False, compare=False)

    def is_producing(self, name: JobName, fence: int) -> bool:
        """Return whether a launch belongs to a batch job that is unfinished, or is being read."""
        job = self.find(name)
        if job is None or job.index >= fence or job.info.policy.is_service:
            return False
        return job.ended_at_ms is None or name in self.readers

    def count_bytes(self, user: str | None = None) -> int:
        """Return the memory of the jobs of a user, or of all jobs, with their variables."""
        if user is None:
            return sum(self.bytes_of.values()) + sum(self.variables.bytes_of.values())
        return self.bytes_of[user] + self.variables.bytes_of[user]

    def find(self, job: JobName) -> JobRecord | None:
        """Return a job, or what is left of it in `past`."""
        return self.records.get(job) or self.past.get(job)

    def owner_of(self, name: JobName) -> str:
        """Return the owner of a listed job, or "" if there is no such job."""
        job = self.records.get(name)
        if job is None:
            return ""
        return job.owner

    def select(self, names: Iterable[JobName]) -> list[JobRecord]:
        """Return the records of these listed jobs, oldest first."""
        return sorted(map(self.records.__getitem__, names), key=attrgetter("index", "info.name"))

    def list_attempted(self) -> list[JobRecord]:
        """Return the listed jobs that have a current or a finished attempt, oldest first."""
        names = {*self.instances, *self.attempts.pages, *self.attempts.earlier}
        return self.select(filter(self.records.__contains__, names))

    def is_copying(self, record: JobRecord) -> bool:
        """Return whether only the second copies of its results keep a job from finishing."""
        return record.awaits_copies and not (record.unstarted or record.info.name in self.instances)

    def count_done_on_full_disk(self, record: JobRecord) -> int:
        """Return how many instances of a batch job have succeeded with a warning of their agent."""
        if record.info.policy.is_service:
            return 0
        return self.attempts.warned.get(record.info.name, 0)

    def count_lost(self, name: JobName) -> int:
        """Return how many results of a job every holder has lost."""
        if name not in self.attempts.lost:
            return 0
        return sum(self.attempts.lost[name].values())

    def list_lost(self) -> dict[str, int]:
        """Return the number of lost results of each finished job that has some."""
        return {name: self.count_lost(name) for name in self.attempts.lost if name in self.finished}

    def instance(self, job: JobName, number: int) -> Instance | None:
        return self.instances.get(job, {}).get(number)

    def is_outgoing(self, instance_id: InstanceId) -> bool:
        """Return whether a surge is replacing this attempt."""
        if instance_id.job not in self.surging:
            return False
        instance = self.instance(instance_id.job, instance_id.number)
        if instance is None or instance.outgoing is None:
            return False
        return instance.outgoing.attempt == instance_id.attempt

    def number_open(self, job: JobName) -> int:
        return len(self.instances.get(job, ()))

    def number_running(self, job: JobName) -> int:
        return self.number_open(job) - self.number_idle(job)

    def number_idle(self, job: JobName) -> int:
        """Return the number of open instances that are not running."""
        return len(self.waiting.get(job, ())) + len(self.prefetched.get(job, ()))

    def running_on(self, job: JobName) -> Counter[AgentId]:
        """Return how many of the job's tasks run on each agent, including replaced ones."""
        return self.running.get(job, Counter())

    def state_of(self, record: JobRecord) -> JobState:
        name = record.info.name
        if record.ended_at_ms is None:
            if (name in self.instances and self.number_running(name)) or self.is_copying(record):
                return JobState.RUNNING
            return JobState.WAITING
        # The failure of one node cancels the others.
        if record.cancelled and not (record.failed and record.info.policy.has_nodes):
            return JobState.CANCELLED
        if record.failed:
            return JobState.FAILED
        if record.withdrawn:
            return JobState.CANCELLED
        if any(change.is_fatal and record.is_divided_by(change) for change in record.input_changes):
            return JobState.FAILED
        return JobState.DONE

    def find_outcome(self, record: JobRecord, number: int | None) -> JobState | None:
        """Return how an instance, or else the whole job, has finished, or None if it has not."""
        has_ended = record.ended_at_ms is not None
        if number is None:
            return self.state_of(record) if has_ended else None
        if self.instance(record.info.name, number) is not None:
            return None
        if record.failed >> number & 1:
            return JobState.FAILED
        if record.withdrawn >> number & 1:
            return JobState.CANCELLED
        if number < record.next and not record.again >> number & 1:
            return JobState.DONE
        return JobState.CANCELLED if has_ended else None

    def has_satisfied(self, record: JobRecord, dependent: JobInfo) -> bool:
        """Return whether a job has succeeded, or at least the instances that a dependent needs."""
        needed = [
            dependency.number
            for dependency in dependent.policy.after
            if dependency.job == record.info.name and not dependency.may_fail
        ]
        outcomes = (self.find_outcome(record, number) for number in needed or [None])
        return all(outcome is JobState.DONE for outcome in outcomes)

    def count_unfinished(self) -> dict[JobState, int]:
        """Return the numbers of running and of waiting jobs."""
        running = len(self.census.running_of)
        waiting = len(self.records) - len(self.finished) - running
        return {JobState.RUNNING: running, JobState.WAITING: waiting}

    # Changes

    def put(self, record: JobRecord, at_ms: int) -> None:
        """Store a changed record and track whether the job has finished."""
        name = record.info.name
        open_instances = self.number_open(name)
        started = open_instances + record.done + record.number_failed + record.again.bit_count()
        started += record.withdrawn.bit_count() - record.number_skipped
        assert record.next == started, f"{name}: {record.next} started, {started} accounted for"
        if record.cancelled and record.awaits_copies:
            record = replace(record, awaits_copies=False)
        # A service that was scaled to 0 waits to be scaled up again.
        may_grow = not record.info.count or record.info.policy.is_on_every_agent
        has_no_work_left = not (record.unstarted or record.schedule or may_grow)
        is_complete = has_no_work_left and not record.awaits_copies
        has_finished = not open_instances and (bool(record.cancelled) or is_complete)
        if has_finished and record.ended_at_ms is None:
            record = replace(record, ended_at_ms=at_ms, end_skew_ms=self.skew_ms)
            if record.superseded and not record.info.policy.is_service:
                record = replace(record, superseded=())  # Only running attempts had them.
        elif not has_finished and record.ended_at_ms is not None:
            # For example, the job was retried.
            record = replace(record, ended_at_ms=None, is_fetched=False)
        if name not in self.records:
            self.forget_past(name)
            self._index_new(record)
        elif record.progress is not None and self.records[name].is_rollout_paused:
            # The time of a pause does not count toward the deadline.
            progress = replace(record.progress, at_ms=at_ms - self.skew_ms)
            record = replace(record, progress=progress)
        before = self.records.get(name)
        if before is not None and before.info.policy.after != record.info.policy.after:
            self._unindex_dependencies(before)  # An update has changed `uses`.
            self._index_dependencies(record)
        if record.info.policy.is_service:
            self.attempts.compact(name)  # A service outlives any number of agents.
        record = self._with_modify_index(record)
        if record.info.policy.notify:
            self._notify(record, at_ms)
        self._account(name, record)
        self.records[name] = record
        if has_finished != (name in self.finished):
            self.queue_manifest(record, at_ms)
            if record.is_run and self.state_of(record) is JobState.DONE:
                self._record_successful_run(name, at_ms)
        if has_finished:
            self.finished.setdefault(name)
        else:
            self.finished.pop(name, None)

    def _notify(self, job: JobRecord, at_ms: int) -> None:
        """Add the notifications about a change that is about to be stored."""
        state = find_news(self.records.get(job.info.name), job, self.state_of(job))
        if state is None:
            return
        for recipient in job.info.policy.notify:
            notification = Notification(
                recipient=recipient,
                job=job.info.name,
                index=self.commit_index,
                clock_ms=at_ms - self.skew_ms,
                state=state,
                count=job.number_wanted,
                done=job.done,
                failed=job.number_failed,
            )
            add_notification(self.outbox, notification)

    def _record_successful_run(self, run: JobName, at_ms: int) -> None:
        """Store the time in the cron job, since the run may be evicted before the next is due."""
        job = self.records.get(cron_job_of(run))
        if job is None or job.schedule is None or job.schedule.succeeded_at_ms is None:
            return
        self.put(replace(job, schedule=replace(job.schedule, succeeded_at_ms=at_ms)), at_ms)

    def _with_modify_index(self, record: JobRecord) -> JobRecord:
        known = self.records.get(record.info.name)
        if known is None:
            return record
        if known.info is record.info or known.info == record.info:
            return record
        # Several updates may share a log entry.
        return replace(record, updated_index=max(self.commit_index, known.modify_index + 1))

    def queue_manifest(self, record: JobRecord, at_ms: int) -> None:
        """Have the current state of a job written to its store, if it has results there."""
        info = record.info
        if not info.run.store or info.policy.is_service:
            return
        attempts = self.attempts.of(info.name)
        if attempts.has_stored:
            state = self.state_of(record)
            manifest = describe_job(record, state, attempts, self.commit_index, at_ms)
            manifest = manifest.with_definition(record)
            count = self.count_done_on_full_disk(record)
            manifest = replace(manifest, job=replace(manifest.job, done_on_full_disk=count))
            skew_ms = record.end_skew_ms if record.ended_at_ms else self.skew_ms
            self.manifests.put(replace(manifest, skew_ms=skew_ms))

    def restore(self, record: JobRecord) -> None:
        """Add a job from a snapshot. Its open instances follow with `set_instance`."""
        name = record.info.name
        self._index_new(record)
        self._account(name, record)
        self.records[name] = record
        if record.ended_at_ms is not None:
            self.finished[name] = None

    def forget(self, job: JobName) -> None:
        """Remove a finished job."""
        self._unlist(job)
        self.attempts.forget(job)

    def _unlist(self, job: JobName) -> None:
        """Remove a job from `records`. If it succeeded, its dependents record that in `met`."""
        self._account(job, None)
        self.checkpoints.forget(job)
        record = self.records.pop(job)
        if job not in self.past:
            drop_key(self.numbered, name_of(job), job)
        drop_key(self.blocks, record.index // INDEXES_PER_BLOCK, job)
        self.finished.pop(job, None)
        self._unindex_dependencies(record)
        for name in self.dependents.get(job, ()):
            dependent = self.records[name]
            # An older dependent has waited for an earlier job of this name.
            if dependent.index > record.index and self.has_satisfied(record, dependent.info):
                self.records[name] = replace(dependent, met=(*dependent.met, job))

    def retire(self, job: JobName, *, keeps_constraints: bool = True) -> None:
        """Keep only the result of a job and its latest attempts.

        Args:
            keeps_constraints: Whether the rules keep them, since they bind later copies too.
        """
        record = self.records[job]
        result = record.result
        command = CommandInfo(summarize_command(record.info.run.template.command))
        template = replace(result.info.run.template, command=command)
        info = result.info.with_run(template=template, items=record.info.run.items)
        if keeps_constraints:
            info = info.with_policy(constraints=record.info.policy.constraints)
        result = replace(
            result,
            info=info,
            item_bytes=size_of_strings(info.run.items),
            has_kept_constraints=keeps_constraints,
        )
        if not record.info.policy.is_service:  # Its results still name their versions.
            history = tuple(_reduce_version(version, result.info) for version in record.history)
            result = replace(result, history=history)
        self.put_past(result)
        self._unlist(job)
        self.attempts.earlier.pop(job, None)

    def put_past(self, record: JobRecord) -> None:
        """Keep the result of a job that is not in `records`."""
        name = record.info.name
        if earlier := self.past.pop(name, None):
            drop_key(self.past_of, earlier.owner, name)
        self.past[name] = record
        self._index_name(record)
        self.past_of.setdefault(record.owner, {})[name] = None

    def forget_past(self, job: JobName) -> None:
        """Remove what is left of an evicted job, if anything."""
        record = self.past.pop(job, None)
        if record is not None:
            drop_key(self.past_of, record.owner, job)
            drop_key(self.numbered, name_of(job), job)
            self.attempts.forget(job)

    def release_name(self, job: JobRecord, at_ms: int) -> None:
        """Leave the name of a listed or evicted job to a later one."""
        key = job.info.name
        drop_key(self.numbered, name_of(key), key)
        if key in self.records:
            self.put(replace(job, is_replaced=True), at_ms)
        else:
            self.past[key] = replace(job, is_replaced=True)

    def _index_name(self, record: JobRecord) -> None:
        key = record.info.name
        if KEY_MARK in key and not record.is_replaced:
            add_key(self.numbered, name_of(key), key)

    def _index_new(self, record: JobRecord) -> None:
        self._index_name(record)
        add_key(self.blocks, record.index // INDEXES_PER_BLOCK, record.info.name)
        self._index_dependencies(record)

    def _unindex_dependencies(self, record: JobRecord) -> None:
        for dependency in record.info.policy.after:
            drop_key(self.dependents, dependency.job, record.info.name)
            if dependency.job not in self.dependents:
                drop_key(self.awaited, name_of(dependency.job), dependency.job)

    def _index_dependencies(self, record: JobRecord) -> None:
        for dependency in record.info.policy.after:
            self.dependents.setdefault(dependency.job, {})[record.info.name] = None
            if KEY_MARK in dependency.job:
                add_key(self.awaited, name_of(dependency.job), dependency.job)

    def finished_by_age(self, owner: str | None = None) -> list[JobName]:
        """Return the finished jobs of this owner, or of all owners, oldest first."""
        found = (name for name in self.finished if owner in (None, self.records[name].owner))
        return sorted(found, key=self._age)

    def _account(self, name: JobName, after: JobRecord | None) -> None:
        """Update the totals and indexes before a record is replaced, or removed (`after=None`)."""
        before = self.records.get(name)
        self.census.on_record_changed(name, before, after, has_retries=name in self.waiting)
        if before is not None and after is not None:
            was_open = before.ended_at_ms is None
            is_open = after.ended_at_ms is None
            has_same_account = was_open is is_open and before.owner == after.owner
            if has_same_account and _spec_ids(before) == _spec_ids(after):
                return  # The usual case, which only compares object identities.
        # The new use comes first, since the last removal deletes a set.
        if after is not None:
            self.variables.count_use(after.info.run.variables_digest, 1)
        if before is not None:
            self.variables.count_use(before.info.run.variables_digest, -1)
            self.census.remove_definition(before)
            add(self.bytes_of, before.owner, -self.sizes.pop(name))
            if before.ended_at_ms is None:
                add(self.open_of, before.owner, -1)
                for source in before.info.policy.input_from:
                    drop_key(self.readers, source, name)
            else:
                add(self.finished_of, before.owner, -1)
            for claim in before.route_claims:
                drop_key(self.route_claims[claim], before.owner, name)
                if not self.route_claims[claim]:
                    del self.route_claims[claim]
        if after is not None:
            self.census.add_definition(after)
            self.sizes[name] = size_of(after) + size_of_history(after.history)
            add(self.bytes_of, after.owner, self.sizes[name])
            if after.ended_at_ms is None:
                add(self.open_of, after.owner, 1)
                for source in after.info.policy.input_from:
                    add_key(self.readers, source, name)
            else:
                add(self.finished_of, after.owner, 1)
            for claim in after.route_claims:
                add_key(self.route_claims.setdefault(claim, {}), after.owner, name)

    def _age(self, name: JobName) -> tuple[int, int]:
        """Return a sort key by finish time. A snapshot does not keep the order of `finished`."""
        record = self.records[name]
        return record.ended_clock_ms, record.index

    def set_instance(self, job: JobName, number: int, instance: Instance | None) -> None:
        """Store an instance, or close it if `instance` is None."""
        had_retries = job in self.waiting
        if before := self.instance(job, number):
            self.census.count_instance(job, before, -1)
        if instance is None:
            drop_key(self.instances, job, number)
        else:
            self.census.count_instance(job, instance, 1)
            self.instances.setdefault(job, {})[number] = _intern(instance)
        if instance is not None and not instance.is_running:
            self.waiting.setdefault(job, {})[number] = None
        else:
            drop_key(self.waiting, job, number)
        if had_retries != (job in self.waiting) and job in self.records:
            self.census.on_retries_changed(self.records[job], has_retries=not had_retries)
        if instance is not None and instance.is_prefetched:
            self.prefetched.setdefault(job, {})[number] = None
        else:
            drop_key(self.prefetched, job, number)
        if instance is not None and instance.last_failure and instance.failures:
            self.failing.setdefault(job, {})[number] = None
        elif self.failing:
            drop_key(self.failing, job, number)
        if instance is not None and instance.outgoing is not None:
            self.surging.setdefault(job, {})[number] = None
        elif self.surging:
            drop_key(self.surging, job, number)

    def begin(self, instance_id: InstanceId) -> None:
        """Mark a prefetched instance as running."""
        name = instance_id.job
        number = instance_id.number
        attempt = instance_id.attempt
        instance = self.instance(name, number)
        if instance is not None and instance.is_prefetched and instance.attempt == attempt:
            self.set_instance(name, number, replace(instance, is_prefetched=False))

    def set_survivors(self, agent_id: AgentId, survivors: tuple[Survivor, ...]) -> None:
        """Replace the survivors on an agent."""
        for survivor in dict.fromkeys(self.survivors_on.pop(agent_id, ())):
            drop_key(self.survivors_of[survivor.job], survivor.number, survivor)
            if not self.survivors_of[survivor.job]:
                del self.survivors_of[survivor.job]
        if survivors:
            self.survivors_on[agent_id] = survivors
        for survivor in survivors:
            add_key(self.survivors_of.setdefault(survivor.job, {}), survivor.number, survivor)

    def count_range(self, job: JobName, key: TaskKey, followers: tuple[int, ...], by: int) -> None:
        """Let a task claim (1) or release (-1) its followers."""
        if by > 0:
            add_key(self.ranges, job, key)
        else:
            drop_key(self.ranges, job, key)
        if claimed := self.claimed.pop(job, 0) ^ bits_of(followers):
            self.claimed[job] = claimed

    def count_task(self, job: JobName, agent_id: AgentId, by: int) -> None:
        """Count a task of the job as started (1) or finished (-1) on this agent."""
        add_to(self.running, job, agent_id, by)
        add_to(self.census.tasks_on, agent_id, job, by)


def _reduce_version(version: VersionRecord, reduced: JobInfo) -> VersionRecord:
    """Return a version of an evicted job with only its limits and its provenance."""
    template = replace(
        reduced.run.template,
        resources=version.info.run.template.resources,
        limits=version.info.run.template.limits,
        max_completion_ms=version.info.time_limit_ms,
    )
    info = reduced.with_run(template=template, options=version.info.run.options, items=())
    return replace(version, info=replace(info, provenance=version.info.provenance))


@lru_cache(256)
def _intern(instance: Instance) -> Instance:
    """Return an equal value that was seen before. Most instances of a large job are equal."""
    return instance


def _spec_ids(record: JobRecord) -> tuple[int, ...]:
    history = [id(version.info) for version in record.history]
    return id(record.info), id(record.good), id(record.rejected), id(record.superseded), *history
