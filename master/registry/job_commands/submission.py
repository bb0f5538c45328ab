"""Commands about whole jobs: submit, update, hold, release, cancel, retry and restart."""

import shlex
from enum import StrEnum
from itertools import islice
from typing import ClassVar

from msgspec.structs import replace

from trimast.master.registry.command import Commit
from trimast.master.registry.job_commands.changes import change_job, retry_update, with_version
from trimast.master.registry.job_commands.dependencies import (
    dependents_of,
    find_missing_dependency,
    validate_dependencies,
    validate_inputs,
)
from trimast.master.registry.job_commands.input_changes import note_if_reopened
from trimast.master.registry.job_commands.limits import (
    JobBudget,
    make_room,
    validate_budget,
    validate_retention,
)
from trimast.master.registry.job_commands.reports import FAILURES_MAX
from trimast.master.registry.jobs.attempt_numbers import choose_first_attempt
from trimast.master.registry.jobs.bit_sets import numbers_in
from trimast.master.registry.jobs.command import JobCommand, validate_start
from trimast.master.registry.jobs.history import (
    note_verdict,
    with_update_error,
    without_stopped_rollout,
)
from trimast.master.registry.jobs.images import pinned_image_of, with_open_pin
from trimast.master.registry.jobs.lifecycle import NEVER_AGAIN, reset_gang
from trimast.master.registry.jobs.names import find_job_of
from trimast.master.registry.jobs.records import (
    CronState,
    HoldCause,
    JobRecord,
    JobState,
    RolloutProgress,
)
from trimast.master.registry.jobs.secrets import validate_secrets
from trimast.master.registry.jobs.sizes import size_of_info
from trimast.master.registry.jobs.state import JobsState
from trimast.master.registry.jobs.teams import choose_owner
from trimast.master.registry.jobs.variables import VariableSet
from trimast.master.registry.jobs.version_targets import next_version
from trimast.master.registry.jobs.volumes import validate_claims
from trimast.master.registry.outcome import APPLIED, Applied, Outcome, refused
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.results.needs import find_reader, is_needed, must_stay
from trimast.master.registry.services.routes import validate_routes
from trimast.master.registry.services.surges import revert_surges
from trimast.master.registry.state import RegistryState
from trimast.model.access import validate_run
from trimast.model.gpu_shares import share_in
from trimast.model.ids import JobName
from trimast.model.jobs.additions import find_required_version
from trimast.model.jobs.info import JOBS, JobInfo
from trimast.model.jobs.names import name_of, spell_key
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.releases import FeatureGate


class JobAction(StrEnum):
    HOLD = "hold"
    """Start nothing more; running instances continue."""
    RELEASE = "release"
    CANCEL = "cancel"
    """Stop all instances."""
    RETRY = "retry"
    """Start failed and cancelled instances again."""
    RESTART = "restart"
    """Restart the running instances, those of a service a few at a time."""
    FORGET = "forget"
    """Remove a finished job."""


class SubmitJob(JobCommand):
    """Adds a job to the queue. Submitting the same job again never runs it twice.

    Attributes:
        request_id: Lets a client repeat a request whose response was lost, or is "".
        keeps_count: A job without items keeps its count, even if it was scaled meanwhile.
        pulls: Makes a new version of a service even without a change, to look its tag up again.
        pinned_image: The digest or local image id to which a rollback returns, or "".
        check_index: The `modify_index` that the job must have, 0 if it must not exist, or None.
        owner: The user whose job this is meant to be, or "" for the submitter.
        variables: The set that a new job names in `variables_digest`, or None.
    """

    info: JobInfo
    request_id: str = ""
    keeps_count: bool = False
    pulls: bool = False
    pinned_image: str = ""
    check_index: int | None = None
    owner: str = ""
    variables: VariableSet | None = None

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        """Submit idempotently, so that a client can retry if the response was lost."""
        name = self.info.name
        user = commit.by
        if error := self.validate_owner(state, user):
            return refused(RefusalReason.JOB_EXISTS, error)
        commit = replace(commit, by=choose_owner(state, self.info, user))
        if self._is_repeated(state):
            return APPLIED
        known = state.jobs.records.get(name)
        if refusal := validate_index(
            name, known or self.find_replaced(state, user), self.check_index
        ):
            return refusal
        if known is not None and (error := _validate_reuse(state.jobs, known, self.info)):
            return refused(RefusalReason.JOB_EXISTS, error)
        size = size_of_info(self.info)
        if error := self.validate_capacity(state, commit.by, commit.budget, size):
            return refused(RefusalReason.OVERLOADED, error)
        if error := validate_routes(state, self.info, commit):
            return refused(RefusalReason.JOB_EXISTS, f"labels: {error}")
        if error := validate_secrets(state, self.info, commit.by):
            return refused(RefusalReason.INVALID, f"secrets: {error}")
        if error := validate_claims(state, self.info, commit.by):
            return refused(RefusalReason.INVALID, f"volumes: {error}")
        if known is None:
            return self._add_job(state, commit, size, user)
        info = self.info.inherit_provenance(known.info).inherit_time_limit(known.info)
        if (self.keeps_count or info.policy.is_on_every_agent) and not info.run.items:
            info = replace(info, count=known.info.count)
        if info.policy.scale is not None:  # The count of the job file is only the initial one.
            info = replace(info, count=info.policy.scale.clamp(known.info.count))
        pulls = self.pulls or self.pinned_image not in ("", pinned_image_of(known, known.version))
        if known.info == info and not pulls:
            return refused(RefusalReason.NOTHING_TO_DO, f"{name} has already been submitted")
        known = replace(known, request_id=self.request_id)
        if not validate_run(known.owner, state.access.grant_of(known.owner), info.policy.role, ()):
            known = _drop_hold(state, known, HoldCause.PERMISSIONS)
        return change_job(
            state, known, info, commit.at_ms, pulls=pulls, pinned_image=self.pinned_image
        )

    def _add_job(self, state: RegistryState, commit: Commit, size: int, user: str) -> Outcome:
        """Add a job whose name is free, unless its inputs or dependencies are invalid."""
        name = self.info.name
        evicted = state.jobs.past.get(name)
        earlier = self.find_replaced(state, user)
        if earlier is not None and (earlier.info.policy.is_service or earlier.schedule):
            detail = f"the name {name} belongs to a service or cron job; choose another name"
            return refused(RefusalReason.JOB_EXISTS, detail)
        if evicted is not None and is_needed(state, evicted, commit.clock_ms):
            detail = f"the results of an earlier job {name} are still needed; choose another name"
            return refused(RefusalReason.JOB_EXISTS, detail)
        if evicted is not None and must_stay(state, evicted, commit.clock_ms):
            detail = (
                f"an earlier job {name} has results that nobody has fetched; pass --replace,"
                f" or first run `trimast job fetch {name}` or `trimast job forget {name}`"
            )
            return refused(RefusalReason.JOB_EXISTS, detail)
        if missing := find_missing_dependency(state.jobs, self.info):
            return missing
        if error := validate_inputs(state.jobs, self.info, commit.by):
            return refused(RefusalReason.INVALID, f"input_from: {error}")
        met: list[JobName] = []
        for dependency in self.info.policy.after:
            other = state.jobs.records.get(dependency.job)
            if other is None:
                # The result of an evicted job can still satisfy the dependency.
                past = state.jobs.past[dependency.job]
                outcome = state.jobs.find_outcome(past, dependency.number)
                if not dependency.may_fail and outcome is not JobState.DONE:
                    detail = f"after: {dependency} did not succeed; submit it again first"
                    return refused(RefusalReason.INVALID, detail)
                met.append(dependency.job)
            elif other.schedule is not None:
                detail = f"after: {dependency.job} is a cron job, which never finishes"
                return refused(RefusalReason.INVALID, detail)
        schedule = None if self.info.policy.cron is None else CronState(commit.at_ms)
        if schedule is not None and evicted is not None and evicted.schedule is not None:
            # Its runs have the same names as those of the earlier job.
            schedule = replace(schedule, handled=evicted.schedule.handled)
        job = JobRecord(
            self.info,
            commit.index,
            commit.at_ms,
            submit_skew_ms=commit.skew_ms,
            owner=commit.by,
            submitter="" if user == commit.by else user,
            schedule=schedule,
            met=tuple(met),
            is_enrolled=commit.is_enrolled,
            request_id=self.request_id,
            is_first_version_unproven=self.info.policy.is_service,
            uses_home=state.follows(FeatureGate.USE_HOME_OF_ACCOUNTS),
            has_only_logs=state.follows(FeatureGate.KEEP_RESULTS)
            and self.info.run.traits.has_only_logs,
        )
        job = job.starting_at(choose_first_attempt(state, self.info))
        if name in state.jobs.running:
            # An earlier job of this name still has tasks, whose ids must not be reused.
            highest = max(job.highest_attempt, _highest_attempt(state, name))
            job = replace(job, highest_attempt=highest, first_attempt=highest + 1)
        if earlier is not None:
            state.jobs.release_name(earlier, commit.at_ms)
        if commit.budget is not None:
            needed = {dependency.job for dependency in self.info.policy.after}
            make_room(state, job.owner, commit.budget, size, needed)
        if self.variables is not None:
            state.jobs.variables.put(self.variables)
        state.jobs.put(with_open_pin(job), commit.at_ms)
        return APPLIED

    def find_replaced(self, state: RegistryState, user: str) -> JobRecord | None:
        """Return the job from which this one takes its name, or None."""
        if not self.info.policy.takes_name:
            return None
        return find_job_of(state.jobs, user, name_of(self.info.name))

    def _is_repeated(self, state: RegistryState) -> bool:
        if not self.request_id:
            return False
        known = state.jobs.find(self.info.name)
        return known is not None and known.request_id == self.request_id

    def validate_owner(self, state: RegistryState, user: str) -> str | None:
        """Return an error unless the job belongs to the user whom the submitter has in mind."""
        name = self.info.name
        known = state.jobs.records.get(name)
        if known is None:
            if self.owner in ("", user):
                return None
            return f"{self.owner} has no job {name}; to submit it as your own, omit --owner"
        # Without authentication, a job or a request has no user to compare.
        intended = self.owner or user
        if not known.owner or intended in ("", known.user):
            return None
        policy = known.info.policy
        if policy.is_service and policy.is_shared and self.info.policy.is_shared:
            return None
        remedy = f"which {known.user} can then read, an operator passes --owner "
        remedy += f"{shlex.quote(known.user)} (`owner` in Python and the HTTP API)"
        if policy.is_shared:
            remedy = f"a member of its role passes --shared --role {shlex.quote(policy.role)}"
        reason = ", and those of services are global" if self.info.policy.is_service else ""
        return (
            f"the name {name} is taken by a job of {known.user}{reason}, so nothing was submitted;"
            f" choose another name. To update that job with your files, {remedy}"
        )

    def validate_capacity(
        self, state: RegistryState, user: str, budget: JobBudget | None, size: int
    ) -> str | None:
        """Return an error if this job of `size` bytes would exceed the user's budget, or None."""
        known = state.jobs.records.get(self.info.name)
        if budget is None or (known and known.info == self.info.inherit_provenance(known.info)):
            return None
        if self._is_repeated(state):
            return None
        owner = user if known is None else known.owner
        if known is None and (error := validate_retention(state, user, self.info)):
            return error
        return validate_budget(state, owner, budget, size, is_new=known is None)

    def __str__(self) -> str:
        return f"submit job {self.info.name}"

    @property
    def since(self) -> int:
        if share_in(self.info.run.template.resources):
            return max(FeatureGate.GPU_SHARES, find_required_version(self.info))
        return max(self.SINCE, find_required_version(self.info))


def _drop_hold(state: RegistryState, job: JobRecord, *outdated: HoldCause) -> JobRecord:
    """Return the job without its hold, if that has one of these causes."""
    if job.hold_cause not in outdated or not state.follows(FeatureGate.DROP_OUTDATED_HOLDS):
        return job
    return _without_missed_runs(replace(job, held="", stored_hold_cause=None), state.at_ms)


def validate_index(name: JobName, job: JobRecord | None, expected: int | None) -> Refused | None:
    """Return a refusal if the precondition of an update does not hold."""
    actual = 0 if job is None else job.modify_index
    if expected in (None, actual):
        return None
    if job is None:
        detail = f"there is no job {name}; pass the index 0 to create it"
    else:
        detail = (
            f"{name} has the modify index {actual}, not {expected}, so nothing was changed; "
            f"review its current definition: trimast job show {name}"
        )
    return refused(RefusalReason.PRECONDITION_FAILED, detail)


def _validate_reuse(jobs: JobsState, job: JobRecord, info: JobInfo) -> str | None:
    """Return an error if nothing would run, because the job of this name is over."""
    if job.is_replaced:
        key = spell_key(info.name)
        return f"{key} is in the way; choose another name, or first run: trimast job forget {key}"
    if info.policy.takes_name:
        return f"replace: {info.name} is not your own job; choose another name"
    is_extended = info.count > job.info.count and info.runs_like(job.info)
    is_corrected = job.info.policy.is_service and not info.runs_like(job.info)
    if not job.cancelled and (job.ended_at_ms is None or is_extended or is_corrected):
        return None
    name = info.name
    is_done = jobs.state_of(job) is JobState.DONE
    can_retry = not is_done and bool(job.unstarted or not job.info.policy.is_at_most_once)
    ending = "was cancelled" if job.cancelled else "has finished"
    remedy = "pass --replace, or first run"
    if job.info.policy.is_service or job.schedule or info.policy.is_service or info.policy.cron:
        remedy = "choose another name, or first run"
    error = (
        f"there is a job {name} that {ending}, so "
        f"nothing was submitted; {remedy}: trimast job forget {name}"
    )
    if can_retry:
        error += f"; to repeat only what has not succeeded: trimast job retry {name}"
    return error


def _highest_attempt(state: RegistryState, name: JobName) -> int:
    """Return the highest attempt that an earlier job of this name left on unreachable agents."""
    tasks = (task for agent in state.jobs.running_on(name) for task in state.tasks_of_agent(agent))
    found = (task.instance_id for task in tasks if task.framework_id == JOBS)
    return max((instance.attempt for instance in found if instance.job == name), default=0)


class ControlJob(JobCommand):
    """Applies a `JobAction` to a job.

    Attributes:
        reason: The reason, which is shown to the job's users.
        is_for_dependency: The leader cancels the job because a dependency has not succeeded.
        lost: For a retry, the number and deciding attempt of instances that are done, but whose
            results are gone. They run again, unless another attempt has decided them meanwhile.
        only: For a retry, a little-endian bit set that selects among the failed instances; empty
            for all failed and cancelled ones.
    """

    HOLD_CAUSE: ClassVar[HoldCause] = HoldCause.USER

    job: JobName
    action: JobAction
    reason: str = ""
    is_for_dependency: bool = False
    lost: tuple[tuple[int, int], ...] = ()
    only: bytes = b""

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        job = state.jobs.records.get(self.job)
        if job is None:
            return refused(RefusalReason.JOB_UNKNOWN, f"there is no job {self.job}")
        if self.action is JobAction.RETRY and job.rejected is not None and not job.cancelled:
            return retry_update(state, job, commit.at_ms)
        if self.is_for_dependency and validate_dependencies(state.jobs, job) is None:
            return refused(RefusalReason.NOTHING_TO_DO, "its dependency was retried meanwhile")
        changed = _apply_action(state.jobs, job, self, commit.index)
        is_futile_retry = self.action is JobAction.RETRY and job.failed and not changed.unstarted
        is_repetition = self.action is JobAction.RESTART or is_futile_retry or self.lost
        if job.info.policy.is_at_most_once and is_repetition:
            return refused(RefusalReason.INVALID, f"{self.job} {NEVER_AGAIN}")
        if _is_skipping_runs(job) and not _is_skipping_runs(changed):
            changed = _without_missed_runs(changed, commit.at_ms)
        if self.action is JobAction.FORGET:
            if job.ended_at_ms is None:
                detail = f"{self.job} has not finished; cancel it first"
                return refused(RefusalReason.INVALID, detail)
            if reader := find_reader(state, job):
                detail = f"{reader} reads the results of {self.job}; wait for it, or cancel it"
                return refused(RefusalReason.JOB_EXISTS, detail)
            state.jobs.forget(self.job)
            return APPLIED
        if changed == job:
            return refused(RefusalReason.NOTHING_TO_DO, f"nothing to {self.action}")
        is_over = bool(job.cancelled) or job.ended_at_ms is not None
        if self.action is JobAction.RETRY and is_over:
            changed = _drop_hold(state, changed, HoldCause.USER, HoldCause.PERMISSIONS)
        is_rollout = self.action is JobAction.RESTART and uses_rolling_restart(job)
        if is_rollout and not job.is_updating:
            changed = replace(changed, progress=RolloutProgress(commit.clock_ms))
        state.jobs.put(changed, commit.at_ms)
        if self.action is JobAction.RETRY:
            note_if_reopened(state, job, commit.at_ms)
            return Applied(revived=_revive_dependents(state, self.job, commit.at_ms))
        return APPLIED

    def __str__(self) -> str:
        return f"{self.action} job {self.job}"


class SetJobAside(ControlJob):
    """The hold of a job about which a command of the leader has raised."""

    HOLD_CAUSE: ClassVar[HoldCause] = HoldCause.INTERNAL_ERROR


def uses_rolling_restart(job: JobRecord) -> bool:
    # The instances of a gang can only start together.
    return job.info.policy.is_service and not job.info.policy.is_gang


def _revive_dependents(state: RegistryState, name: JobName, at_ms: int) -> tuple[JobName, ...]:
    """Undo the cancellations that the failure of a retried job has caused; return those jobs."""
    jobs = state.jobs
    revived_names: list[JobName] = []
    # A job is always newer than its dependencies.
    found = [jobs.records[dependent] for dependent in dependents_of(jobs, name)]
    for job in sorted(found, key=lambda job: job.index):
        if not job.is_cancelled_by_dependency or validate_dependencies(jobs, job) is not None:
            continue
        grant = state.access.grant_of(job.owner)
        if not (job.is_enrolled and validate_start(job.owner, grant, job)):
            revived = replace(job, cancelled="", is_cancelled_by_dependency=False)
            if job.next:
                revived = revived.starting_at(job.highest_attempt + 1)
            jobs.put(revived, at_ms)
            revived_names.append(job.info.name)
    return tuple(revived_names)


def _is_skipping_runs(job: JobRecord) -> bool:
    """Return whether the runs of a cron job that are due now must not start later, either."""
    if job.cancelled:
        return True
    # The user still wants the runs of a job that a bug has stopped, as after an outage.
    if job.is_set_aside:
        return False
    return bool(job.held)


def _without_missed_runs(job: JobRecord, at_ms: int) -> JobRecord:
    """Skip the runs that were due while a cron job was held or cancelled."""
    if job.schedule is None:
        return job
    last_due_ms = max(job.schedule.last_due_ms, at_ms)
    return replace(job, schedule=replace(job.schedule, last_due_ms=last_due_ms))


def select_done(jobs: JobsState, job: JobRecord, attempts: tuple[tuple[int, int], ...]) -> int:
    """Return a bit set of the instances that are done by exactly these attempts."""
    if not attempts:
        return 0
    name = job.info.name
    bits = bytearray(job.next // 8 + 1)
    records = jobs.attempts.of(name)
    for number, attempt in attempts:
        latest = records.latest(number)
        if latest is not None and latest.attempt == attempt and not jobs.instance(name, number):
            bits[number // 8] |= 1 << number % 8
    return int.from_bytes(bits, "little") & ~(job.failed | job.again | job.withdrawn)


def _retry_some(jobs: JobsState, job: JobRecord, chosen: int) -> JobRecord:
    """Retry some of the failed instances. A cancelled job also resumes its unfinished ones."""
    if not chosen:
        return job
    failed = job.failed & ~chosen
    records = jobs.attempts.of(job.info.name)
    left = islice(numbers_in(failed), FAILURES_MAX)
    failures = tuple(filter(None, map(records.latest, left)))
    job = replace(job, again=job.again | chosen, failed=failed, failures=failures)
    return replace(
        job.without_repeated_calls(), cancelled="", first_attempt=job.highest_attempt + 1
    )


def _apply_action(jobs: JobsState, job: JobRecord, command: ControlJob, index: int) -> JobRecord:
    match command.action:
        case JobAction.HOLD:
            reason = command.reason or "by an operator"
            return job.with_hold(command.HOLD_CAUSE, reason)
        case JobAction.RELEASE:
            return replace(job, held="", stored_hold_cause=None)
        case JobAction.CANCEL:
            if job.ended_at_ms is not None or job.cancelled:
                return job
            reason = command.reason or "by an operator"
            is_for_dependency = command.is_for_dependency
            return replace(job, cancelled=reason, is_cancelled_by_dependency=is_for_dependency)
        case JobAction.RETRY:
            if command.only and not (job.info.policy.is_gang or job.info.policy.is_at_most_once):
                return _retry_some(jobs, job, job.failed & int.from_bytes(command.only, "little"))
            lost = select_done(jobs, job, command.lost)
            if not (job.failed or job.cancelled or job.withdrawn or lost):
                return job
            job = replace(job, again=job.again | lost, done=job.done - lost.bit_count())
            if job.info.policy.is_gang:
                job = reset_gang(jobs, job)
            if not job.info.policy.is_at_most_once:
                job = replace(job, again=job.again | job.failed, failed=0, failures=())
            # Withdrawn instances from `next` on have never started, so they start as new ones.
            job = replace(job, again=job.again | job.withdrawn & ((1 << job.next) - 1))
            return replace(
                job.without_repeated_calls(),
                cancelled="",
                is_cancelled_by_dependency=False,
                withdrawn=0,
                first_attempt=job.highest_attempt + 1,
            )
        case JobAction.RESTART:
            if not job.is_updating:  # This is a new rollout, with a verdict of its own.
                job = replace(job, update_error="", rejected=None)
            return replace(job, restart_before=index)
        case JobAction.FORGET:
            return job


class ScaleJob(JobCommand):
    """Changes the count of a service. This is not a new version.

    Attributes:
        reason: Why the leader has chosen this count, or "" if a user has.
        check_index: See `SubmitJob`.
    """

    job: JobName
    count: int
    reason: str = ""
    check_index: int | None = None

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        job = state.jobs.records.get(self.job)
        if job is None:
            return refused(RefusalReason.JOB_UNKNOWN, f"there is no job {self.job}")
        if refusal := validate_index(self.job, job, self.check_index):
            return refusal
        if error := self._validate(job):
            return refused(RefusalReason.JOB_EXISTS, f"{self.job} cannot be scaled: {error}")
        if job.number_wanted == self.count:
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.job} already has this count")
        if not self.reason:
            job = without_stopped_rollout(state, job)
        job = _reuse_withdrawn(job, self.count - job.number_wanted)
        count = self.count + job.withdrawn.bit_count()
        state.jobs.put(replace(job, info=replace(job.info, count=count)), commit.at_ms)
        return APPLIED

    def _validate(self, job: JobRecord) -> str | None:
        info = job.info
        scale = job.info.policy.scale
        if not info.policy.is_service:
            return "it is not a service; to add instances, submit it again with a higher --count"
        if job.cancelled or job.ended_at_ms is not None:
            return f"it has stopped; first run: trimast job retry {self.job}"
        if info.policy.is_on_every_agent:
            is_growth = bool(self.reason) and self.count >= job.number_wanted
            return None if is_growth else "it runs on every agent; limit those with --constraint"
        if info.policy.is_gang or info.run.items:
            return "a gang, or a service with one instance per item, has a fixed count"
        if scale is not None and scale.clamp(self.count) != self.count:
            return f"its `scale` allows {scale.min} to {scale.max}; submit it with other bounds"
        if self.reason and not scale:  # The job has changed since the leader chose this count.
            return "it no longer has `scale`"
        return None

    def __str__(self) -> str:
        return f"scale job {self.job} to {self.count}"


def _reuse_withdrawn(job: JobRecord, count: int) -> JobRecord:
    """Return a service in which up to `count` withdrawn instances are to run again."""
    if not job.withdrawn:
        return job
    reused = sum(1 << number for number in islice(numbers_in(job.withdrawn), count))
    started = reused & ((1 << job.next) - 1)
    return replace(job, withdrawn=job.withdrawn & ~reused, again=job.again | started)


class FinishUpdate(JobCommand):
    """Finishes the rolling update of a service to this version.

    Attributes:
        error: Why the update failed, or "" if all instances run this version and are healthy.
            After a failure the job rolls back, unless the rollback itself is what failed.
    """

    job: JobName
    version: int
    error: str = ""

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        job = state.jobs.records.get(self.job)
        if job is None or not job.is_updating or job.version != self.version:
            return refused(
                RefusalReason.NOTHING_TO_DO, f"{self.job} has no rolling update to finish"
            )
        job = note_verdict(state, job, self.error)
        stopped: list[TaskRecord] = []
        if not self.error:
            numbers = state.jobs.instances.get(self.job, ())
            wanted = (number for number in numbers if number < job.info.count)
            if any(next_version(state.jobs, self.job, number) != job.version for number in wanted):
                detail = f"{self.job} has started an instance of an earlier version meanwhile"
                return refused(RefusalReason.NOTHING_TO_DO, detail)
            job = replace(job, is_updating=False, good=None)
        elif job.good is None:
            error = f"{job.update_error or f'version {job.version}'}; {self.error}, too"
            job = with_update_error(job, error, is_stopped=True)
            job = replace(job, is_updating=False)
        else:
            error = f"version {job.version} has failed: {self.error}"
            good = job.good
            info = with_version(job.info, good.info)
            job = replace(job, info=info, version=good.number, good=None, rejected=job.info)
            job = with_update_error(job, error, is_stopped=False)
            job, stopped = revert_surges(state, job)
            _reset_backoff(state.jobs, job)
        if not job.is_updating:
            if self.error and job.progress is not None:
                job = replace(job, restart_before=0)  # A restart ends with the update.
            job = replace(job, progress=None, superseded=())
        elif job.progress is not None:
            job = replace(job, progress=RolloutProgress(commit.clock_ms))
        state.jobs.put(job, commit.at_ms)
        return Applied(tasks=tuple(stopped))

    def __str__(self) -> str:
        return f"end the update of job {self.job} to version {self.version}"


def _reset_backoff(jobs: JobsState, job: JobRecord) -> None:
    """Reset the backoff of all instances, since earlier failures concern another version."""
    name = job.info.name
    for number, instance in list(jobs.instances.get(name, {}).items()):
        if instance.failures:
            fresh = replace(instance, failures=0, forgiven=0, not_before_ms=0)
            jobs.set_instance(name, number, fresh)
