"""The routes for jobs and their instances."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Annotated, Any

import msgspec
import structlog
from msgspec.structs import replace

from trimast.auth.principal import current_principal
from trimast.master.api.access.redaction import (
    may_read_output,
    redact_details,
    redact_job,
    without_output,
)
from trimast.master.api.changes import KeyedLocks
from trimast.master.api.errors import ApiError
from trimast.master.api.jobs.bodies import (
    JobActionRequest,
    JobBatch,
    JobStates,
    JobStatesRequest,
    Name,
    OutputLocations,
    ScaleRequest,
)
from trimast.master.api.jobs.listing import select_jobs
from trimast.master.api.jobs.names import bind_names, find_job, look_up, show_name, wait_for_earlier
from trimast.master.api.jobs.parser import parse_job, read_submitted_fields
from trimast.master.api.jobs.responses import (
    BatchOutcomes,
    JobActionResult,
    Submission,
    describe_outcome,
    describe_submission,
    replay_action,
    replay_submission,
)
from trimast.master.api.jobs.restarts import check_move, validate_restart
from trimast.master.api.jobs.result_routes import forget_past
from trimast.master.api.jobs.same_job import match_stored_job
from trimast.master.api.jobs.stored_files import HoldFiles, require_files, share_holds
from trimast.master.api.jobs.uses import bind_uses
from trimast.master.api.jobs.variables import keep_stored_variables, seal_variables
from trimast.master.api.jobs.waiters import wait_for_jobs
from trimast.master.api.pages import Listing, PageRequest
from trimast.master.api.router import WAIT_MAX_MS, Call, Count, route
from trimast.master.auth.secret_cipher import SecretCipher
from trimast.master.discovery.catalog import read_addresses
from trimast.master.duties.channels import Channels
from trimast.master.registry.access.ownership import bind_stored_files
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.job_commands.submission import (
    ControlJob,
    JobAction,
    ScaleJob,
    SubmitJob,
)
from trimast.master.registry.jobs.names import choose_key, list_namesakes
from trimast.master.registry.jobs.records import JobRecord, JobState, StopReason
from trimast.master.registry.request_outcomes import JobRevision
from trimast.master.server.change_watch import ChangeWatch
from trimast.master.views.cluster.restore_hold import validate_job_release
from trimast.master.views.jobs.attempts import (
    LOCATED_MAX,
    AttemptRow,
    InstanceStates,
    attempt_rows,
    deciding_attempt,
    locate_outputs,
    locate_previous,
)
from trimast.master.views.jobs.definition import warn_about_kept_image, warn_about_unpinned_image
from trimast.master.views.jobs.details import JobDetails, brief_details, job_details
from trimast.master.views.jobs.explanations import JobExplanation, explain_job, survey_agents
from trimast.master.views.jobs.failure_groups import item_of, select_like
from trimast.master.views.jobs.instance_rows import InstanceRow, instance_row
from trimast.master.views.jobs.rows import JobRow, job_row
from trimast.model.access import Verb, team_of
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.ids import JobName
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.names import KEY_MARK, name_of, spell_key
from trimast.model.jobs.notes import list_notes, note_long_grace
from trimast.model.jobs.patterns import validate_pattern
from trimast.model.jobs.rules import find_defaults, validate_job_rules
from trimast.model.jobs.spec import JobSpec
from trimast.model.policy import ClusterPolicy
from trimast.model.refusal import Refused
from trimast.model.releases import FeatureGate
from trimast.net.errors import ErrorReason
from trimast.net.server.http_server import BODY_BYTES_MAX
from trimast.net.server.large_input import read_input
from trimast.process.event_loop import Slice, rest, run_in_slices

log = structlog.get_logger()

_User = Annotated[str, msgspec.Meta(max_length=256)]


class JobRoutes:
    def __init__(
        self,
        changes: ChangeWatch,
        hold_files: HoldFiles,
        policy: Callable[[], ClusterPolicy],
        cipher: SecretCipher,
        channels: Channels | None = None,
    ) -> None:
        self._cipher = cipher
        self._channels = channels
        self._hold_files = hold_files
        self._policy = policy
        self._changes = changes
        self._names = KeyedLocks()

    @route("GET", "/v1/jobs", Verb.VIEW)
    async def list_jobs(
        self,
        call: Call,
        *,
        completed: bool = False,
        name: Name = "",
        label: tuple[str, ...] = (),
        state: JobState | None = None,
        owner: str = "",
        search: Name = "",
        details: bool = False,
    ) -> Listing[JobRow]:
        """List jobs, in the order of their submission.

        Args:
            completed: Include finished jobs. A failed service is listed in any case.
            name: Only jobs with this `NAME` or `USER/NAME`, in which `*` stands for any text.
            label: Only jobs with all these labels, each given as `KEY` or `KEY=VALUE`.
            state: Only jobs in this state. The state of a finished job implies `completed`.
            owner: Only the jobs of this user.
            search: Only jobs whose name, owner or state contains each of these words, in any case.
            details: Fill in `command` and `error`, as far as you may read the output of each job.
        """
        if error := validate_pattern(name):
            raise ApiError(400, f"name: {error}")
        return select_jobs(
            call,
            completed=completed,
            pattern=name,
            labels=label,
            state=state,
            owner=owner,
            search=search,
            details=details,
        )

    @route("POST", "/v1/jobs", Verb.RUN, replay=replay_submission, body_bytes_max=BODY_BYTES_MAX)
    async def submit_job(
        self,
        call: Call,
        body: Annotated[str, JobSpec],
        *,
        check_index: Count | None = None,
        owner: _User = "",
    ) -> Submission:
        """Submit a job, or update the job of that name.

        The same job never runs twice under one name. The name of a finished job is refused with
        409, unless the request has `replace`, or only adds instances to that job.

        The body may have 4 MiB. Instead of `items`, it may have `packed_items`: CSV, compressed
        with zlib, in Base64. Its first row names the parameters, or is empty for plain items.

        Args:
            check_index: Respond with 412 unless the job has this `modify_index`. With 0, the job
                must not exist.
            owner: The user whose job this updates; by default, you. If a service of somebody
                else has the name, the response is 409.
        """
        job = await self._parse(body, {})
        return await self._submit(call, job, body, self._hold_files, check_index, owner)

    @route("POST", "/v1/job-batches", Verb.RUN, is_batch=True)
    async def submit_jobs(self, call: Call, body: JobBatch) -> BatchOutcomes:
        """Submit several jobs in this order, each as `POST /v1/jobs` would.

        The status is 200 even if jobs are refused. A job may depend on an earlier one.
        """
        earlier: list[JobName] = []
        async with share_holds(self._hold_files) as hold_files:

            async def submit(job: msgspec.Raw, part: Call) -> Submission:
                try:
                    description = str(job, "utf-8")
                except UnicodeDecodeError as error:
                    raise ApiError(400, f"the description is invalid: {error}") from None
                info = await self._parse(description, {})
                await wait_for_earlier(self._names, part, info, earlier)
                return await self._submit(part, info, description, hold_files)

            handlers = [partial(submit, job) for job in body.jobs]
            results = await call.run_parts(handlers, partial(replay_submission, self))
        return BatchOutcomes(list(map(describe_outcome, results)))

    async def _submit(
        self,
        call: Call,
        job: JobInfo,
        body: str,
        hold_files: HoldFiles,
        check_index: int | None = None,
        owner: str = "",
    ) -> Submission:
        principal = current_principal()
        async with self._names.hold(job.name):  # Otherwise two users could choose the same key.
            key = choose_key(call.registry, owner or call.user, job)
            role = _choose_role(call, job, key)
            if defaults := find_defaults(call.registry.job_rules, job.with_policy(role=role)):
                job = await self._parse(body, defaults)
            job = bind_names(call, job.with_policy(role=role), key)
            job = bind_uses(call, job)
            job = bind_stored_files(call.registry, job, principal.uploader)
            fields = await read_input(len(body), read_submitted_fields, body)
            inherited = fields.inherited_env or {}
            sealed = seal_variables(call, self._cipher, inherited)
            job = job.with_run(variables_digest=sealed.digest)
            if known := call.registry.jobs.records.get(job.name):
                job = job.with_run(may_leave_host=known.info.run.may_leave_host)
                job = await match_stored_job(job, known, body)
                job = keep_stored_variables(call, self._cipher, job, known, inherited)
            if known is None or not job.runs_like(known.info):
                job = _choose_network(call, job, fields.network)
            command = SubmitJob(job, call.request_id, check_index=check_index, owner=owner)
            if job.run.variables_digest == sealed.digest:
                command = replace(command, variables=sealed.variables)
            if taken := command.validate_owner(call.registry, call.user):
                raise ApiError(409, taken)  # The commit would speak of permissions.
            submission = await commit_job(call, command, hold_files)
            return replace(submission, notes=(*submission.notes, *sealed.notes))

    async def _parse(self, body: str, defaults: dict[str, Any]) -> JobInfo:
        try:
            store = self._policy().default_store
            job = await read_input(len(body), parse_job, body, store, defaults)
            if self._channels is not None:
                self._channels.check_recipients(self._policy(), job.policy.notify)
            return job
        except ValueError as error:
            raise ApiError(400, str(error)) from None

    @route("POST", "/v1/job-states", Verb.VIEW, is_read=True)
    async def get_job_states(
        self,
        call: Call,
        body: JobStatesRequest,
        *,
        wait_ms: Annotated[int, msgspec.Meta(ge=0, le=WAIT_MAX_MS)] = 0,
    ) -> JobStates:
        """Return the states of many jobs, optionally after waiting for them to finish.

        Args:
            wait_ms: How long to wait for `until`. An unknown job counts as finished.
        """
        # The search for the newest job is linear, so it runs once for all names.
        found = {name: look_up(call, name) for name in dict.fromkeys(body.names)}
        keys = {name: job.info.name for name, job in found.items() if job is not None}
        names = [keys.get(name, JobName("")) for name in body.names]
        await wait_for_jobs(
            self._changes, call.registry, names, wait_ms / 1000, for_all=body.until == "all"
        )
        rows = list[JobRow | None]()
        part = Slice()
        for name in names:
            job = call.registry.jobs.find(name)
            if job is None:
                rows.append(None)
            else:
                rows.append(redact_job(call.registry, job, job_row(call.registry, job, call.state)))
            if part.is_over:
                await rest()
                part = Slice()
        return JobStates(rows)

    @route("GET", "/v1/jobs/{name}", Verb.VIEW)
    async def show_job(
        self, call: Call, name: str, *, instance: Count | None = None, brief: bool = False
    ) -> JobDetails:
        """Show a job with its unfinished instances and its latest results.

        Args:
            name: The name of the job, or `last` for the caller's newest job.
            instance: Leave out all instances but the one with this number.
            brief: Leave out all instances, attempts and addresses, which makes the request cheap.
        """
        if brief:
            job = find_job(call, name)
            return redact_details(
                call.registry, job, brief_details(call.leader.state, job, call.leader.clock_ms())
            )
        addresses = await read_addresses(call.registry, find_job(call, name).info.name)
        job = find_job(call, name)
        number: int | None = None
        if instance is not None:
            number = parse_number(job, str(instance))
        shown = job_details(call.leader.state, job, number, addresses, call.leader.clock_ms())
        return redact_details(call.registry, job, shown)

    @route("GET", "/v1/jobs/{name}/attempts", Verb.VIEW)
    async def list_attempts(
        self, call: Call, name: str, *, instance: Count | None = None
    ) -> Listing[AttemptRow]:
        """List finished attempts by instance: the latest of each, and the last 250 before those.

        Args:
            name: The name of the job, or `last`.
            instance: Only the attempts of the instance with this number.
        """
        job = find_with_attempts(call, name)
        numbers = _numbers_of(job, instance)

        def seek(page: PageRequest) -> Iterator[AttemptRow]:
            after = page.after[:7]
            step = -1 if page.reverse else 1
            if not (after.isascii() and after.isdecimal()):
                return attempt_rows(call.registry, job, numbers[::step])
            first = max(0, int(after) - numbers.start)
            return attempt_rows(call.registry, job, numbers[first::step])

        return Listing(
            seek,
            key=lambda row: f"{row.number:07d}.{row.attempt:010d}",
            row=lambda row: without_output(job, [row])[0],
        )

    @route("GET", "/v1/jobs/{name}/outputs", Verb.VIEW)
    async def locate_job_outputs(
        self,
        call: Call,
        name: str,
        *,
        start: Count = 0,
        instance: Count | None = None,
        previous: bool = False,
    ) -> OutputLocations:
        """Return which attempt of each instance counts, and which agent has its output.

        Args:
            name: The name of the job, or `last`. A cron job stands for its last finished run.
            start: The first of up to 5,000 instances.
            instance: Only the instance with this number.
            previous: Locate instead the last attempt of each instance that has failed without
                deciding it, with the state `failed`.
        """
        job = find_with_attempts(call, _choose_run(call, name))
        numbers = _numbers_of(job, instance)
        start = min(max(start, numbers.start), numbers.stop)
        end = min(start + LOCATED_MAX, numbers.stop)
        locate = locate_previous if previous else locate_outputs
        locations = locate(call.registry, job, start, end)
        following = end if end < numbers.stop else None
        refusal = current_principal().validate_permission(Verb.LOGS, job.owner) or ""
        return OutputLocations(
            redact_job(call.registry, job, job_row(call.registry, job, call.state)),
            locations,
            following,
            end,
            refusal,
        )

    @route("GET", "/v1/jobs/{name}/explanation", Verb.VIEW)
    async def explain_job(self, call: Call, name: str) -> JobExplanation:
        """Explain why a job is waiting.

        Args:
            name: The name of the job, or `last`.
        """
        job = find_job(call, name)
        may_read = may_read_output(job.owner)
        state = call.leader.state
        surveys = await run_in_slices(survey_agents(state, job))
        job = refresh_job(call, job)
        explained = explain_job(state, job, surveys, with_messages=may_read)
        key = job.info.name
        explained.lines[0] = explained.lines[0].replace(key, show_name(call.registry, key), 1)
        return explained

    @route("POST", "/v1/jobs/{name}/cancel", Verb.CONTROL, replay=replay_action)
    async def cancel_job(self, call: Call, name: str, body: JobActionRequest) -> JobActionResult:
        """Stop all instances of a job.

        Args:
            name: The name of the job, or `last`.
        """
        return await _control(call, name, JobAction.CANCEL, body)

    @route("POST", "/v1/jobs/{name}/hold", Verb.CONTROL, replay=replay_action)
    async def hold_job(self, call: Call, name: str, body: JobActionRequest) -> JobActionResult:
        """Stop starting instances of a job. Running instances continue.

        Args:
            name: The name of the job, or `last`.
        """
        return await _control(call, name, JobAction.HOLD, body)

    @route("POST", "/v1/jobs/{name}/release", Verb.CONTROL, replay=replay_action)
    async def release_job(self, call: Call, name: str, body: JobActionRequest) -> JobActionResult:
        """Resume starting the instances of a held job.

        Args:
            name: The name of the job, or `last`.
        """
        return await _control(call, name, JobAction.RELEASE, body)

    @route("POST", "/v1/jobs/{name}/restart", Verb.CONTROL, replay=replay_action)
    async def restart_job(self, call: Call, name: str, body: JobActionRequest) -> JobActionResult:
        """Restart the running instances of a job. A service gets a rolling restart.

        Args:
            name: The name of the job, or `last`.
        """
        return await _control(call, name, JobAction.RESTART, body)

    @route("POST", "/v1/jobs/{name}/scale", Verb.CONTROL, replay=replay_submission)
    async def scale_job(
        self, call: Call, name: str, body: ScaleRequest, *, check_index: Count | None = None
    ) -> Submission:
        """Change the number of instances of a service. The others keep running.

        Args:
            name: The name of the job, or `last`.
            check_index: Respond with 412 unless the job has this `modify_index`.
        """
        key = find_job(call, name).info.name
        command = ScaleJob(key, body.count, check_index=check_index)
        async with require_files(self._hold_files, call, command):
            response = await call.commit(command)
        is_changed = not isinstance(response.outcome, Refused)
        return describe_submission(call, find_revision(call, key), is_changed=is_changed)

    @route("POST", "/v1/jobs/{name}/forget", Verb.CONTROL, replay=replay_action)
    async def forget_job(self, call: Call, name: str, body: JobActionRequest) -> JobActionResult:
        """Remove a finished job, so that its name can be used again.

        Args:
            name: The name of the job, or `last`.
        """
        return await _control(call, name, JobAction.FORGET, body)

    @route("GET", "/v1/jobs/{name}/instances/{number}", Verb.VIEW)
    async def show_instance(self, call: Call, name: str, number: str) -> InstanceRow:
        """Show the state of one instance.

        Args:
            name: The name of the job, or `last`.
            number: The number of the instance, from 0.
        """
        job = find_job(call, name)
        return without_output(job, [instance_row(call.registry, job, parse_number(job, number))])[0]

    @route("POST", "/v1/jobs/{name}/instances/{number}/cancel", Verb.CONTROL, replay=replay_action)
    async def cancel_instance(self, call: Call, name: str, number: str) -> JobActionResult:
        """Stop one instance, or keep it from starting. The other instances continue.

        Args:
            name: The name of the job, or `last`.
            number: The number of the instance, from 0.
        """
        job = find_job(call, name)
        name = show_name(call.registry, job.info.name)
        index = parse_number(job, number)
        if job.info.policy.is_service or job.info.policy.is_gang or job.schedule is not None:
            raise ApiError(
                409,
                "a service, gang or cron job cannot continue without one of its instances; "
                f"cancel all of it (trimast cancel {name}), or restart the instance elsewhere "
                f"(trimast job move {name}.{index})",
            )
        if instance_row(call.registry, job, index).state in ("done", "failed", "cancelled"):
            return JobActionResult(name, is_changed=False, item=item_of(job, index))
        await call.commit(StopInstances(job.info.name, (index,), StopReason.WITHDRAWN))
        return JobActionResult(name, is_changed=True, item=item_of(job, index))

    @route("POST", "/v1/jobs/{name}/instances/{number}/move", Verb.CONTROL, replay=replay_action)
    async def move_instance(self, call: Call, name: str, number: str) -> JobActionResult:
        """Restart a running instance on another agent.

        Args:
            name: The name of the job, or `last`.
            number: The number of the instance, from 0.
        """
        job = find_job(call, name)
        name = show_name(call.registry, job.info.name)
        index = parse_number(job, number)
        instance = call.registry.jobs.instance(job.info.name, index)
        if instance is not None and instance.is_running and not instance.stopping:
            check_move(call, job, name, index)
        response = await call.commit(StopInstances(job.info.name, (index,), StopReason.MOVED))
        is_changed = not isinstance(response.outcome, Refused) and bool(response.outcome.tasks)
        return JobActionResult(name, is_changed, item_of(job, index))


async def commit_job(call: Call, command: SubmitJob, hold_files: HoldFiles) -> Submission:
    """Submit a parsed job in the name of the caller."""
    job = command.info
    request_id = command.request_id
    before = call.registry.jobs.records.get(job.name)
    earlier = command.find_replaced(call.registry, call.user)
    if before is None:
        check_job_rules(call, job)
    else:
        _check_exemption(before.info, job)
        check_job_rules(call, job.inherit_time_limit(before.info))
    try:
        async with require_files(hold_files, call, command):
            response = await call.commit(command)
    except ApiError as error:
        if KEY_MARK in job.name:  # The registry knows only the key.
            error.args = (str(error).replace(job.name, show_name(call.registry, job.name)),)
        raise
    stored = call.registry.jobs.find(job.name)
    notes = [*list_notes(job), *note_long_grace(job, call.leader.state.settings.kill_grace_max_ms)]
    if earlier is not None and earlier.ended_at_ms is None:
        notes.append(f"the earlier job continues as {show_name(call.registry, earlier.info.name)}")
    if before is None and job.policy.is_shared:
        notes += _note_shared_namesakes(call, job)
    if before is not None and stored is not None:
        is_repeated = bool(request_id) and before.request_id == request_id
        if before.info.runs_like(job) and not (command.pulls or is_repeated):
            notes += warn_about_kept_image(stored)
        notes += warn_about_unpinned_image(before, stored)
    revision = find_revision(call, job.name)
    is_changed = not isinstance(response.outcome, Refused)
    return describe_submission(call, revision, is_changed=is_changed, notes=tuple(notes))


def check_job_rules(call: Call, job: JobInfo) -> None:
    """Refuse a job that could never start. The scheduler checks each start again."""
    if broken := validate_job_rules(call.registry.job_rules, job):
        raise ApiError(400, f"the job is refused: {broken}; request less, or ask an administrator")


def _check_exemption(known: JobInfo, job: JobInfo) -> None:
    """Refuse an update that would extend an operator's exemption to more work."""
    is_extended = job.count > known.count or job.policy.role != known.policy.role
    if known.is_exempt_from_time_max and is_extended:
        raise ApiError(
            409,
            f"{name_of(job.name)} has a time limit above the maximum, so it can get neither more "
            "instances nor another role; choose a new name, or see: trimast job time-limit",
        )


def _choose_network(call: Call, job: JobInfo, named: str | None) -> JobInfo:
    """Let a new batch job have a loopback of its own, unless it names a network."""
    is_free = named is None and not job.policy.is_service
    return job.with_run(may_leave_host=is_free and call.registry.follows(FeatureGate.OWN_LOOPBACKS))


def _choose_role(call: Call, job: JobInfo, key: JobName) -> str:
    """Return the role that a job names, or else the one that it has, or the caller's default."""
    principal = current_principal()
    role = job.policy.role
    known = call.registry.jobs.records.get(key)
    grant = principal.grant
    if role == DEFAULT_ROLE and grant is not None:
        role = grant.default_role(principal.name)
        if known is not None and grant.validate_run(known.info.policy.role, users=()) is None:
            role = known.info.policy.role
    if job.policy.is_shared and role == DEFAULT_ROLE and call.registry.access.has_authority:
        raise ApiError(400, "shared: needs the role whose members share the job; pass --role")
    return role


def _note_shared_namesakes(call: Call, job: JobInfo) -> Iterator[str]:
    """A member may have meant to update the job of a colleague."""
    for other in list_namesakes(call.registry.jobs, name_of(job.name)):
        is_open = other.info.name != job.name and other.ended_at_ms is None
        if is_open and other.owner == team_of(job.policy.role):
            name = show_name(call.registry, other.info.name)
            yield f"the role also shares {name}; to update that one instead, pass --name {name}"


def find_revision(call: Call, name: JobName) -> JobRevision:
    """Return the job as this request has left it. A later command may be applied already."""
    if call.outcome is None or call.outcome.job is None:  # The registry keeps no revision.
        job = call.registry.jobs.find(name)
        if job is None:
            raise ApiError(404, f"{name} was forgotten meanwhile", reason=ErrorReason.JOB_UNKNOWN)
        return JobRevision(name, job.index, job.version, modify_index=0)
    return call.outcome.job


async def _control(
    call: Call, name: str, action: JobAction, body: JobActionRequest
) -> JobActionResult:
    job = find_job(call, name)
    name = show_name(call.registry, job.info.name)
    if action in (JobAction.RESTART, JobAction.HOLD) and job.ended_at_ms is not None:
        raise ApiError(409, f"cannot {action} {name}: it has finished; see: trimast job retry")
    if action is JobAction.RESTART and (error := validate_restart(call, job, name)):
        raise ApiError(409, f"cannot restart {name}: {error}")
    if action is JobAction.HOLD and job.cancelled:
        raise ApiError(409, f"cannot hold {name}: it is being cancelled")
    if action is JobAction.FORGET and job.ended_at_ms is None:
        raise ApiError(409, f"{name} has not finished; first run: trimast cancel {name}")
    if job.info.name not in call.registry.jobs.records:
        return JobActionResult(name, action is JobAction.FORGET and await forget_past(call, job))
    if action is JobAction.RELEASE and (error := validate_job_release(call.leader.state, job)):
        raise ApiError(409, f"{name} was not released: {error}")
    reason = body.reason
    if not reason and call.user and action in (JobAction.HOLD, JobAction.CANCEL):
        reason = f"by {call.user}"
    response = await call.commit(ControlJob(job.info.name, action, reason))
    log.info("job_action_requested", job=name, action=action, reason=body.reason)
    return JobActionResult(name, not isinstance(response.outcome, Refused))


async def find_like(call: Call, job: JobRecord, number: int) -> list[int]:
    """Return the instances that have failed for the same cause as this one."""
    name = job.info.name
    registry = call.registry
    example = deciding_attempt(registry, job, parse_number(job, str(number)))
    if example is None or example.is_success:
        raise ApiError(409, f"{name}.{number} has not failed; see: trimast job show {name}")
    letters = InstanceStates(registry, job, 0, job.next).letters
    return await run_in_slices(select_like(registry.jobs.attempts.of(name), letters, example))


def refresh_job(call: Call, job: JobRecord) -> JobRecord:
    """Return the current record of a job, after the request has waited."""
    current = call.registry.jobs.find(job.info.name)
    if current is None or current.index != job.index:
        raise ApiError(404, f"{job.info.name} was forgotten meanwhile")
    return current


def _choose_run(call: Call, name: str) -> str:
    """Return the last finished run of a cron job, or else the name itself."""
    schedule = find_job(call, name).schedule
    runs = () if schedule is None else (*schedule.past_runs, *schedule.runs)
    for run in filter(None, map(call.registry.jobs.find, reversed(runs))):
        if run.ended_at_ms is not None and run.next:
            return spell_key(run.info.name)
    return name


def find_with_attempts(call: Call, name: str) -> JobRecord:
    job = find_job(call, name)
    jobs = call.registry.jobs
    name = job.info.name
    if job.schedule is not None:
        runs = job.schedule.runs
        latest = "none has started yet"
        if runs:
            latest = f"the latest is {show_name(call.registry, runs[-1])}"
        raise ApiError(409, f"{name} is a cron job, so name one of its runs; {latest}")
    if name not in jobs.records and name not in jobs.attempts.pages and job.next:
        stored = ""
        if job.info.run.store:
            stored = f"its files are in {job.info.run.store}/{job.store_prefix}; or "
        raise ApiError(
            404,
            f"{name} was evicted from the list of jobs, so the masters no longer know where its "
            f"output is; {stored}submit it again",
        )
    return job


def _numbers_of(job: JobRecord, instance: int | None) -> range:
    """Return this instance, or all that may have started."""
    if instance is None:
        return range(job.next)
    return range(parse_number(job, str(instance)), instance + 1)


def parse_number(job: JobRecord, text: str) -> int:
    count = max(job.info.count, job.next)
    is_number = text.isascii() and text.isdecimal() and len(text) < 20
    if not is_number or int(text) >= count:
        if count == 1:
            known = "its only instance is 0"
        else:
            known = f"its instances are 0 to {count - 1}"
        raise ApiError(404, f"{job.info.name} has no instance {text:.20}; {known}")
    return int(text)
