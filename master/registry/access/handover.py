"""Gives jobs to another user, with all that they need. See docs/decisions/0130-handovers.md."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from itertools import chain
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from trimast.master.registry.command import EXCLUSIVE_WEIGHT, Commit
from trimast.master.registry.job_commands.dependencies import find_input
from trimast.master.registry.job_commands.limits import JobBudget
from trimast.master.registry.job_commands.submission import (
    ControlJob,
    JobAction,
    uses_rolling_restart,
)
from trimast.master.registry.jobs.command import JobCommand, validate_start
from trimast.master.registry.jobs.names import find_job_of
from trimast.master.registry.jobs.records import HoldCause, JobRecord
from trimast.master.registry.jobs.secrets import SECRETS_MAX, find_secret, validate_member
from trimast.master.registry.jobs.state import JobsState
from trimast.master.registry.jobs.teams import validate_sharing
from trimast.master.registry.jobs.volumes import VOLUMES_PER_USER_MAX
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.records import JobVolume, SecretKey
from trimast.master.registry.services.routes import validate_route_labels
from trimast.master.registry.state import RegistryState
from trimast.model.access import Handover, role_of_team, team_of
from trimast.model.identity import is_master_name
from trimast.model.ids import JobName
from trimast.model.jobs.info import JobInfo, host_volumes_of
from trimast.model.jobs.names import name_of
from trimast.model.jobs.results import owner_directory, owners_in
from trimast.model.refusal import RefusalReason
from trimast.model.releases import FeatureGate
from trimast.model.task import has_image

JOBS_MAX: Final = 1_000
"""The most jobs in one handover, including runs and inputs. It bounds the time to apply one."""


class _Plan(Struct, frozen=True):
    """What a handover affects.

    Attributes:
        moving: The jobs that change their owner.
        staying: The other unfinished jobs of the former owner.
        receiving: The unfinished jobs that the recipient has already.
        volumes: The volumes that the moving jobs claim.
    """

    moving: dict[JobName, JobRecord]
    staying: list[JobRecord]
    receiving: list[JobRecord]
    volumes: list[JobVolume]


class HandOverJobs(JobCommand):
    """Gives jobs of `user` to `recipient`, or changes nothing.

    The runs of cron jobs go with them, and so do the jobs whose results they read.

    Attributes:
        uses_existing_secrets: A secret of the recipient may replace one of the same name.
        role: The new role of the jobs, or "" to keep theirs.
    """

    user: str
    recipient: str
    jobs: tuple[JobName, ...]
    uses_existing_secrets: bool = False
    role: str = ""

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        if error := self._validate_names(state):
            return refused(RefusalReason.INVALID, error)
        named = _collect_jobs(state.jobs, self.jobs).values()
        moves = [(move, move._plan(state)) for move in self._divide(state)]
        obstacles = chain(
            self._find_personal_obstacles(state, named),
            *(move._find_obstacles(state, plan, commit.budget) for move, plan in moves),
        )
        if error := next(obstacles, None):
            return refused(RefusalReason.INVALID, f"nothing was handed over: {error}")
        for move, plan in moves:
            move._move_secrets(state, plan)
            move._move_volumes(state, plan.volumes)
        for job in named:
            self._move_job(state, job, commit)
            self._resume_job(state, job, commit)
        _update_access(state, named, commit.index)  # It has no undo log, so it comes last.
        return APPLIED

    def _divide(self, state: RegistryState) -> list[HandOverJobs]:
        """Return a handover for each owner that changes. Shared jobs change it with their role."""
        names: dict[tuple[str, str], list[JobName]] = {}
        for job in map(state.jobs.records.__getitem__, self.jobs):
            names.setdefault((job.owner, self._choose_owner(job)), []).append(job.info.name)
        return [
            replace(self, user=before, recipient=after, jobs=tuple(jobs))
            for (before, after), jobs in names.items()
            if before != after
        ]

    def _choose_owner(self, job: JobRecord) -> str:
        if not job.submitter:
            return self.recipient
        return team_of(self.role) if self.role else job.owner

    def _with_role(self, job: JobRecord) -> JobRecord:
        return replace(job, info=job.info.with_policy(role=self.role)) if self.role else job

    def _find_personal_obstacles(
        self, state: RegistryState, jobs: Collection[JobRecord]
    ) -> Iterator[str]:
        """Yield the errors that concern the recipient, who does not own the shared jobs."""
        if len(jobs) > JOBS_MAX:
            yield f"with runs and inputs, these are over {JOBS_MAX} jobs; name fewer at a time"
        if self.role and len({job.owner for job in jobs if job.submitter}) > 1:
            yield "these jobs are shared in several roles; name those of one role at a time"
        for job in jobs:
            key = job.info.name
            if job.ended_at_ms is None and (error := self._validate_permissions(state, job)):
                yield f"{self.recipient} may not run {key} (see `trimast grant`): {error}"
            namesake = find_job_of(state.jobs, self.recipient, name_of(key))
            if job.is_replaced or namesake is None or namesake is job:
                continue
            if namesake.info.name in state.jobs.records:
                yield (
                    f"{self.recipient} has another job {name_of(key)}; cancel and forget one of the"
                    " two, or choose another user"
                )

    def move_everything(self, state: RegistryState, commit: Commit) -> None:
        """Move the jobs, and all secrets and volumes of the user, without restarting a task.

        Nothing moves if the recipient has a volume or a secret of the same name.
        """
        volume_keys = sorted(key for key in state.job_volumes if key.owner == self.user)
        plan = self._plan(state)
        plan.volumes[:] = [state.job_volumes[key] for key in volume_keys]
        taken = {key.name for key in state.job_volumes if key.owner == self.recipient}
        secrets = [secret for key, secret in state.secrets.items() if key.user == self.user]
        new_keys = [replace(secret.key, user=self.recipient) for secret in secrets]
        has_conflict = (
            any(key.name in taken for key in volume_keys)
            or any(key in state.secrets for key in new_keys)
            or any(self._find_volume_conflicts(state, plan))
            or any(self._find_secret_conflicts(state, plan))
        )
        if has_conflict:
            return
        for secret, key in zip(secrets, new_keys, strict=True):
            del state.secrets[secret.key]
            state.secrets[key] = replace(secret, key=key)
        self._move_volumes(state, plan.volumes)
        for job in plan.moving.values():
            self._move_job(state, job, commit)
        _update_access(state, plan.moving.values(), commit.index)

    def __str__(self) -> str:
        description = f"hand over jobs of {self.user} to {self.recipient}: {', '.join(self.jobs)}"
        if self.role:
            description += f" (in the role {self.role})"
        if self.uses_existing_secrets:
            description += " (with existing secrets)"
        return description

    @property
    def since(self) -> int:
        return FeatureGate.CHANGE_ROLES_OF_JOBS if self.role else self.SINCE

    @property
    def weight(self) -> int:
        return EXCLUSIVE_WEIGHT

    def _validate_names(self, state: RegistryState) -> str | None:
        if not state.access.has_authority:
            return "a handover needs a cluster with users, as `trimast init` creates it"
        if self.user == self.recipient and not self.role:
            return f"{self.user} is the owner already; name another user with --to, or a --role"
        if role_of_team(self.recipient) or state.access.grant_of(self.recipient) is None:
            return f"{self.recipient} is not a user with permissions; see: trimast access"
        for name in self.jobs:
            job = state.jobs.records.get(name)
            if job is None or job.user != self.user:
                return f"{self.user} has no job {name}; see: trimast jobs"
        return None

    def _plan(self, state: RegistryState) -> _Plan:
        moving = _collect_jobs(state.jobs, self.jobs)
        unfinished = [job for job in state.jobs.records.values() if job.ended_at_ms is None]
        others = [job for job in unfinished if job.info.name not in moving]
        return _Plan(
            moving=moving,
            staying=[job for job in others if job.owner == self.user],
            receiving=[job for job in others if job.owner == self.recipient],
            volumes=_list_volumes(state, self.user, moving.values()),
        )

    def _find_obstacles(
        self, state: RegistryState, plan: _Plan, budget: JobBudget | None
    ) -> Iterator[str]:
        """Yield errors with their remedies, in the same order on every master."""
        unfinished = [job for job in plan.moving.values() if job.ended_at_ms is None]
        if budget is not None and not self._has_room(state.jobs, plan, unfinished, budget):
            yield (
                f"{self.recipient} would exceed the limits on the jobs of one user; name fewer"
                " jobs, or choose another user"
            )
        yield from self._find_ties(state.jobs, plan)
        yield from self._find_volume_conflicts(state, plan)
        yield from self._find_secret_conflicts(state, plan)

    def _validate_permissions(self, state: RegistryState, job: JobRecord) -> str | None:
        grant = state.access.grant_of(self.recipient)
        assert grant is not None
        job = self._with_role(job)
        role = job.info.policy.role
        if error := validate_sharing(state, job.info, self.recipient):
            return error
        for use in job.info.run.secrets:
            secret = find_secret(state, job.owner, role, use.name)
            if secret is None and self.role:
                return f"the role {role} has no secret {use.name}; set it first"
            is_of_role = secret is not None and bool(secret.key.role)
            if is_of_role and (error := validate_member(state, self.recipient, role)):
                return error
        return (
            validate_start(self.recipient, grant, job)
            or grant.validate_priority(job.info.policy.priority)
            or validate_route_labels(state, job.info, self.recipient, is_enrolled=True)
        )

    @staticmethod
    def _has_room(jobs: JobsState, plan: _Plan, added: list[JobRecord], budget: JobBudget) -> bool:
        sizes = [jobs.sizes[job.info.name] for job in (*plan.receiving, *added)]
        return len(sizes) <= budget.user_jobs and sum(sizes) <= budget.user_bytes

    def _find_ties(self, jobs: JobsState, plan: _Plan) -> Iterator[str]:
        """Yield an error for each job that cannot have another owner than the moving ones."""
        claimed = _volume_names(plan.moving.values())
        for job in plan.staying:
            name = job.info.name
            for volume in sorted(claimed & _volume_names([job])):
                yield f"{name} also uses the volume {volume}; name that job too, or cancel it"
            for part in _list_parts(jobs, job):
                if part.info.name in plan.moving:
                    yield f"{name} also needs {part.info.name}; name that job too, or cancel it"
        for claim in sorted({claim for job in plan.moving.values() for claim in job.route_claims}):
            for name in sorted(jobs.route_claims[claim][self.user].keys() - plan.moving.keys()):
                yield f"{name} also has the {claim}; name that job too, or cancel and forget it"

    def _find_volume_conflicts(self, state: RegistryState, plan: _Plan) -> Iterator[str]:
        existing = [
            volume for key, volume in state.job_volumes.items() if key.owner == self.recipient
        ]
        taken = {volume.key.name for volume in existing} | _volume_names(plan.receiving)
        for name in sorted(taken & _volume_names(plan.moving.values())):
            yield (
                f"{self.recipient} has another volume {name}; choose another user, such as a new"
                " one for this service, or cancel the jobs that use that volume and delete it"
            )
        counts = Counter(volume.agent_id for volume in (*existing, *plan.volumes))
        for volume in plan.volumes:
            if counts[volume.agent_id] > VOLUMES_PER_USER_MAX:
                yield (
                    f"{self.recipient} would have over {VOLUMES_PER_USER_MAX} volumes on"
                    f" {volume.agent_id}; delete some, or choose another user"
                )

    def _find_secret_conflicts(self, state: RegistryState, plan: _Plan) -> Iterator[str]:
        """Yield an error wherever a name would come to mean another value."""
        for job in plan.moving.values():
            for name in sorted(_secret_names([job])):
                existing = state.secrets.get(SecretKey(name, user=self.recipient))
                if existing is None or self.uses_existing_secrets:
                    continue
                current = find_secret(state, self.user, job.info.policy.role, name)
                # The ciphertexts are equal if an earlier handover has copied the secret.
                if current is None or current.sealed != existing.sealed:
                    yield (
                        f"{self.recipient} has another secret {name}; store that under a new name"
                        f" and delete it, or give it to {job.info.name} with --use-existing-secrets"
                    )
        copied = self._list_copied_secrets(state, plan)
        for job in plan.receiving:
            for name in sorted(copied & _secret_names([job])):
                if SecretKey(name, role=job.info.policy.role) in state.secrets:
                    yield (
                        f"the secret {name} would hide the one that {job.info.name} gets from its"
                        " role; choose another user"
                    )
        if len(state.secrets) + len(copied & _secret_names(plan.staying)) > SECRETS_MAX:
            yield f"a cluster may have at most {SECRETS_MAX} secrets; delete some"

    def _list_copied_secrets(self, state: RegistryState, plan: _Plan) -> set[str]:
        return {
            name
            for name in _secret_names(plan.moving.values())
            if SecretKey(name, user=self.user) in state.secrets
            and SecretKey(name, user=self.recipient) not in state.secrets
        }

    def _move_secrets(self, state: RegistryState, plan: _Plan) -> None:
        still_used = _secret_names(plan.staying)
        for name in sorted(_secret_names(plan.moving.values())):
            secret = state.secrets.get(SecretKey(name, user=self.user))
            if secret is None:
                continue
            key = SecretKey(name, user=self.recipient)
            if key not in state.secrets:
                state.secrets[key] = replace(secret, key=key)
            # The only copy of a value is never deleted.
            if name not in still_used and state.secrets[key].sealed == secret.sealed:
                del state.secrets[secret.key]

    def _move_volumes(self, state: RegistryState, volumes: list[JobVolume]) -> None:
        # Their names on the agents stay, so the agents need not be connected.
        for volume in volumes:
            state.drop_job_volume(volume)
            state.put_job_volume(replace(volume, key=replace(volume.key, owner=self.recipient)))
        moved = {volume.held for volume in volumes}
        for agent_id in sorted({volume.agent_id for volume in volumes}):
            records = list(state.volumes[agent_id])
            for position, record in enumerate(records):
                if record.volume in moved:
                    records[position] = replace(record, recipient=self.recipient)
            state.volumes[agent_id] = tuple(records)

    def _move_job(self, state: RegistryState, job: JobRecord, commit: Commit) -> None:
        name = job.info.name
        moved = replace(self._with_role(job), owner=self._choose_owner(job))
        moved = replace(moved, is_enrolled=not job.is_run)
        if job.submitter and job.submitter == self.user:
            moved = replace(moved, submitter=self.recipient)
        has_results = job.next and not job.info.policy.is_service
        if has_results and job.store_owner is None and moved.owner != job.owner:
            moved = replace(moved, store_owner=job.owner)
        if name in state.jobs.past:
            state.jobs.put_past(moved)
            return
        state.jobs.put(moved, commit.at_ms)

    @staticmethod
    def _resume_job(state: RegistryState, before: JobRecord, commit: Commit) -> None:
        """Let a job that has moved run with the permissions and the Unix user of its new owner."""
        name = before.info.name
        job = state.jobs.records.get(name)
        if job is None:
            return
        if job.hold_cause is HoldCause.PERMISSIONS:
            ControlJob(name, JobAction.RELEASE).apply(state, commit)
        has_new_owner = job.owner != before.owner
        if has_new_owner and _can_restart_unnoticed(job, state.jobs.number_running(name)):
            ControlJob(name, JobAction.RESTART).apply(state, commit)


def _update_access(state: RegistryState, moved: Iterable[JobRecord], index: int) -> None:
    access = state.access.copy()
    for name, handover in state.access.handovers.items():
        known = state.jobs.find(name)
        if known is None or known.index != handover.job_index:
            del access.handovers[name]
    for name in (job.info.name for job in moved):
        job = state.jobs.find(name)
        assert job is not None
        access.handovers[name] = Handover(name, job.index, index, job.owner)
    access.version += 1
    state.access = access


def unite_masters_work(state: RegistryState, commit: Commit) -> None:
    """Give root what single masters own from before `FeatureGate.ONE_ROOT_FOR_MASTERS`."""
    access = state.access.copy()
    access.separate_root()
    access.version += 1
    state.access = access
    owners = {job.owner for job in state.jobs.records.values()}
    owners.update(key.owner for key in state.job_volumes)
    owners.update(key.user for key in state.secrets)
    for owner in sorted(filter(is_master_name, owners)):
        names = sorted(name for name, job in state.jobs.records.items() if job.owner == owner)
        HandOverJobs(owner, access.root_name, tuple(names)).move_everything(state, commit)


def list_handed_over(state: RegistryState, index: int) -> list[JobRecord]:
    """Return the jobs whose latest handover has this log index."""
    handovers = state.access.handovers.values()
    found = (state.jobs.find(handover.job) for handover in handovers if handover.index == index)
    return [job for job in found if job is not None]


def list_outside_paths(job: JobRecord) -> list[str]:
    """Return the paths and URLs of a job to which a handover gives its owner no access."""
    run = job.info.run
    paths = [volume.host_path for volume in host_volumes_of(run.template)]
    directories = (run.cwd, run.options.output, run.options.error)
    if not has_image(run.template):
        paths += [path for path in directories if path.startswith("/")]
    for uri in run.template.command.uris:
        other_owners = owners_in(uri.value.split("/")) - {owner_directory(job.owner)}
        if other_owners or uri.value.startswith(("/", "file:")):
            paths.append(uri.value)
    return paths


def _can_restart_unnoticed(job: JobRecord, running: int) -> bool:
    """Return whether a job stays available while its tasks change to its owner's Unix user."""
    if job.held or job.cancelled or not uses_rolling_restart(job) or list_outside_paths(job):
        return False
    policy = job.info.policy
    if policy.max_unavailable == 0:
        return running > 0
    # On a full cluster, even a service that surges stops its old instances first.
    return running > policy.update.max_parallel


def _collect_jobs(jobs: JobsState, names: Iterable[JobName]) -> dict[JobName, JobRecord]:
    collected: dict[JobName, JobRecord] = {}
    pending = [jobs.records[name] for name in names]
    while pending:
        job = pending.pop()
        if job.info.name not in collected:
            collected[job.info.name] = job
            pending += _list_parts(jobs, job)
    return collected


def _list_parts(jobs: JobsState, job: JobRecord) -> list[JobRecord]:
    """Return the inputs and runs of a job, which must have the same owner."""
    if job.schedule is None:
        found = [find_input(jobs, job, name) for name in job.info.policy.input_from]
    else:  # Each run reads the job that has the name at that time.
        found = [jobs.find(name) for name in (*job.info.policy.input_from, *job.schedule.runs)]
    return [part for part in found if part is not None and part.owner == job.owner]


def _list_volumes(state: RegistryState, user: str, jobs: Iterable[JobRecord]) -> list[JobVolume]:
    claimed = _volume_names(jobs)
    keys = (key for key in state.job_volumes if key.owner == user and key.name in claimed)
    return [state.job_volumes[key] for key in sorted(keys)]


def _list_definitions(jobs: Iterable[JobRecord]) -> Iterator[JobInfo]:
    for job in jobs:
        yield from job.versions
        yield from (version.info for version in job.history)


def _secret_names(jobs: Iterable[JobRecord]) -> set[str]:
    return {use.name for info in _list_definitions(jobs) for use in info.run.secrets}


def _volume_names(jobs: Iterable[JobRecord]) -> set[str]:
    return {claim.name for info in _list_definitions(jobs) for claim in info.run.claims}
