"""Records the checkpoint that an attempt leaves, and chooses the one that the next attempt gets.

The unit of both is a team: all instances of a gang, or else one instance. A team can resume from
a moment only if each member has its checkpoint of that moment.
"""

from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from trimast.master.registry.checkpoints.copies import with_copies, without_holders
from trimast.master.registry.jobs.attempts import Attempt, EndReason
from trimast.master.registry.jobs.bit_sets import numbers_in
from trimast.master.registry.jobs.checkpoint_table import (
    Checkpoint,
    Holders,
    Lineage,
    Moment,
    Resumption,
)
from trimast.master.registry.jobs.lifecycle import HEALTHY_MS
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import AgentRecord, TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JOBS, TaskKey
from trimast.model.jobs.checkpoints import TakenCheckpoint
from trimast.model.jobs.choices import EARLIER_MAX
from trimast.model.jobs.info import task_id_of
from trimast.model.jobs.start_error import StartError
from trimast.model.releases import FeatureGate

HOLDER_AWAITED_MS: Final = 15 * 60_000
"""How long an absent holder is awaited at least. That is enough for a reboot."""
RESUMPTIONS_MIN: Final = 8
_ORDERLY_STOPS: Final = (EndReason.TIME_LIMIT, EndReason.AGENT_STOPPED)
"""These count as failures, but say nothing against a checkpoint."""
_CONFLICT: Final = "instances had changed the same file, and each kept its own; see its stderr"


def record_end(
    state: RegistryState,
    job: JobRecord,
    record: Attempt,
    *,
    fence: int,
    taken: TakenCheckpoint | None = None,
) -> None:
    """Record what an attempt has left. The instance and `job` must already reflect its end."""
    if not job.info.run.checkpoint:
        return
    name = job.info.name
    table = state.jobs.checkpoints
    is_gang = job.info.policy.is_gang
    if record.is_success and (not is_gang or job.done == job.info.count):
        gap = f"its checkpoints were deleted when attempt {record.attempt} succeeded"
        for lineage in _team_of(state, job, record):
            table.put(replace(lineage, checkpoints=(), offered=(), gaps=(gap,)))
        return
    if taken is not None and not state.follows(FeatureGate.MERGE_CHECKPOINTS):
        taken = replace(taken, changes_digest=b"", changes_bytes=0, had_conflicts=False)
    table.put(_with_end(table.of(name, record.number), record, fence, taken))
    if is_gang and state.jobs.number_running(name):
        return
    _prune(state, job, _team_of(state, job, record), record.attempt)
    if record.attempt < state.restore.first_attempt:
        # The lost cluster may have replaced this attempt after the backup.
        for lineage in _team_of(state, job, record):
            table.put(lineage.after_restore())


def _with_end(
    lineage: Lineage, record: Attempt, fence: int, taken: TakenCheckpoint | None
) -> Lineage:
    if record.start_error is StartError.CHECKPOINT_LOST:
        source = lineage.find(lineage.resumption_of(record.attempt).moment)
        if source is None:
            return lineage
        # The agent has not tried the other holders, which may have intact copies.
        source = without_holders(source, lineage.offered)
        return with_copies(lineage, replace(source, is_stored=False))
    if record.reason is EndReason.NEVER_STARTED:
        return lineage
    if taken is None or taken.error:
        cause = record.reason if taken is None else taken.error
        gap = f"attempt {record.attempt} left no checkpoint ({cause})"
        if lineage.list_of(record.attempt):
            gap = f"attempt {record.attempt} left only a copy from while it ran ({cause})"
        return replace(lineage, gaps=(gap,))
    checkpoint = Checkpoint.from_report(record.attempt, fence, record.agent_id, taken)
    if taken.had_conflicts:
        lineage = lineage.with_note(record.attempt, _CONFLICT)
    earlier = lineage.up_to(record.attempt).checkpoints
    return replace(lineage, checkpoints=(*earlier, checkpoint), gaps=())


def _prune(state: RegistryState, job: JobRecord, team: Sequence[Lineage], ended: int) -> None:
    """Drop the checkpoints of an idle team from which no attempt needs to resume.

    It keeps its newest complete attempt, those to fall back on if that is torn, and the newest
    stored one before it.
    """
    newest = _find_newest(team, _is_any)
    moments = {_find_newest(team, lambda kept: kept.is_stored and kept.moment != newest)}
    attempts = {None if newest is None else newest.attempt}
    if state.follows(FeatureGate.KEEP_EARLIER_CHECKPOINTS):
        attempts.update(_select_earlier(state, team, ended))
    for attempt in attempts:
        moments |= select_moments(team, attempt)
    if job.info.policy.is_gang and len(team) < job.info.count:
        # A retry brings the failed instances back, and needs an attempt that they have too.
        gang = [
            state.jobs.checkpoints.of(job.info.name, number) for number in range(job.info.count)
        ]
        moments.add(_find_newest(gang, _is_any))
    for lineage in team:
        gaps = lineage.gaps
        if lineage.checkpoints and lineage.checkpoints[-1].moment != newest:
            gaps = lineage.with_gap(_describe_incomplete(lineage.checkpoints[-1])).gaps
        needed = tuple(kept for kept in lineage.checkpoints if kept.moment in moments)
        state.jobs.checkpoints.put(replace(lineage, checkpoints=needed, gaps=gaps))


def select_moments(team: Sequence[Lineage], attempt: int | None) -> set[Moment | None]:
    """Return the checkpoints of one attempt that no other one of it can stand in for."""

    def find_newest(accepts: Callable[[Checkpoint], bool]) -> Moment | None:
        return _find_newest(team, lambda kept: kept.attempt == attempt and accepts(kept))

    return {
        find_newest(_is_any),
        find_newest(lambda kept: not kept.is_hurried),
        find_newest(lambda kept: kept.is_stored or len(kept.holders) > 1),
    }


def _is_any(_checkpoint: Checkpoint) -> bool:
    return True


def _select_earlier(state: RegistryState, team: Sequence[Lineage], ended: int) -> list[int | None]:
    """Return the attempts to go back to if the checkpoint of the attempt `ended` is torn.

    An attempt that saves has loaded its source, unless it has only logged its failure to do so.
    """
    moments = _find_complete(team, _is_any)
    complete = sorted({moment.attempt for moment in moments})
    last = max((moment for moment in moments if moment.attempt == ended), default=None)
    left = [lineage.find(last) for lineage in team]
    if last is None or all(kept and kept.is_unchanged for kept in left):
        return [*complete[:2]]
    source = team[0].resumption_of(ended).source
    latest = (state.jobs.attempts.latest(lineage.job, lineage.number) for lineage in team)
    failures = [
        record
        for record in filter(None, latest)
        if record.is_failure and record.reason not in _ORDERLY_STOPS
    ]
    if not failures:
        return [source]
    if all(failure.run_ms >= HEALTHY_MS for failure in failures):
        return [complete[0], source]
    return [*complete[:2]]


def choose_checkpoints(state: RegistryState, job: JobRecord, started: Sequence[TaskRecord]) -> None:
    """Decide what new attempts resume from. This is stored, so every leader sends the same."""
    if job.info.name not in state.jobs.checkpoints.lineages:
        return
    if not job.info.policy.is_gang:
        for task in started:
            _choose_for_team(state, job, [task])
    elif started:
        _choose_for_team(state, job, started)


def _choose_for_team(state: RegistryState, job: JobRecord, tasks: Sequence[TaskRecord]) -> None:
    table = state.jobs.checkpoints
    team = [table.of(job.info.name, task.instance_id.number) for task in tasks]
    source = _choose_source(state, job, team)
    # Often only one instance of a gang saves anything.
    is_empty = all(kept.is_empty for member in team if (kept := member.find(source)))
    for task, lineage in zip(tasks, team, strict=True):
        note = _explain_choice(state, job, lineage, source)
        if is_empty and not note:
            note = f"it was empty; write to {job.info.run.checkpoint} in the sandbox"
        checkpoint = lineage.find(source)
        resumptions = lineage.resumptions
        if (source, note) != (resumptions[-1].moment, resumptions[-1].note):
            limit = RESUMPTIONS_MIN + EARLIER_MAX // job.info.count
            resumption = Resumption(task.instance_id.attempt, None, note)
            if checkpoint is not None:
                resumption = replace(
                    resumption, source=checkpoint.attempt, copied_ms=checkpoint.copied_ms
                )
            resumptions = (*resumptions, resumption)[-limit:]
        offered = () if checkpoint is None else _select_holders(state, job, lineage, checkpoint)
        table.put(replace(lineage, resumptions=resumptions, offered=offered))


def _choose_source(state: RegistryState, job: JobRecord, team: Sequence[Lineage]) -> Moment | None:
    """Return the newest available checkpoint, unless another of its attempt spares a wait."""
    available: list[set[Moment]] = []
    present: list[set[Moment]] = []
    for lineage in team:
        usable = [kept for kept in lineage.checkpoints if _is_available(state, job, lineage, kept)]
        available.append({kept.moment for kept in usable})
        present.append({kept.moment for kept in usable if _is_present(state, lineage, kept)})
    newest = max(set.intersection(*available), default=None)
    if newest is None:
        return None
    spares = (moment for moment in set.intersection(*present) if moment.attempt == newest.attempt)
    return max(spares, default=newest)


def _explain_choice(
    state: RegistryState, job: JobRecord, lineage: Lineage, source: Moment | None
) -> str:
    """Return why the checkpoint `source` lacks the latest work of an instance, or ""."""
    if not lineage.checkpoints or lineage.checkpoints[-1].moment == source:
        return lineage.describe_gaps()
    skipped = lineage.checkpoints[-1]
    holders = ", ".join(skipped.holders)
    has_spare = source is not None and source.attempt == skipped.attempt
    if has_spare and not _is_present(state, lineage, skipped):
        reason = f"a later checkpoint of that attempt is only on agent {holders}"
    elif _is_available(state, job, lineage, skipped):
        reason = _describe_incomplete(skipped)
    else:
        reason = f"the checkpoint of attempt {skipped.attempt} was lost with agent {holders}"
    return lineage.with_gap(reason).describe_gaps()


def _describe_incomplete(checkpoint: Checkpoint) -> str:
    return f"another instance of the gang lacks its checkpoint of attempt {checkpoint.attempt}"


def _team_of(state: RegistryState, job: JobRecord, record: Attempt) -> list[Lineage]:
    """Return the instances that were started together with this attempt."""
    name = job.info.name
    numbers = [record.number]
    if job.info.policy.is_gang:
        numbers = list(range(job.info.count))
        for number in numbers_in(job.failed):  # With `max_failed`, a gang restarts without these.
            failure = state.jobs.attempts.latest(name, number)
            if failure is not None and failure.attempt < record.attempt:
                numbers.remove(number)
    return [state.jobs.checkpoints.of(name, number) for number in numbers]


def _find_newest(team: Sequence[Lineage], accepts: Callable[[Checkpoint], bool]) -> Moment | None:
    """Return the newest moment of which each member has an acceptable checkpoint, or None."""
    return max(_find_complete(team, accepts), default=None)


def _find_complete(team: Sequence[Lineage], accepts: Callable[[Checkpoint], bool]) -> set[Moment]:
    moments = [{kept.moment for kept in member.checkpoints if accepts(kept)} for member in team]
    return set.intersection(*moments)


def _is_available(
    state: RegistryState, job: JobRecord, lineage: Lineage, checkpoint: Checkpoint
) -> bool:
    return checkpoint.is_stored or bool(_select_holders(state, job, lineage, checkpoint))


def _is_present(state: RegistryState, lineage: Lineage, checkpoint: Checkpoint) -> bool:
    holders = _list_holders(state, lineage, checkpoint)
    return checkpoint.is_stored or any(agent.is_reachable for agent in holders)


def _list_holders(
    state: RegistryState, lineage: Lineage, checkpoint: Checkpoint
) -> list[AgentRecord]:
    """Return the holders, newest first, without an agent that was lost while the attempt ran.

    That agent has had its time in `lost_after`, so the next attempt does not wait for it again.
    """
    holders = list(filter(None, map(state.agents.get, reversed(checkpoint.holders))))
    task_id = task_id_of(lineage.job, lineage.number, checkpoint.attempt)
    task = state.tasks.get(TaskKey(JOBS, task_id))
    if task is None or not checkpoint.copied_ms:
        return holders
    return [
        agent
        for agent in holders
        if agent.agent_id != task.agent_id or (agent.is_reachable and agent.absence is None)
    ]


def _select_holders(
    state: RegistryState, job: JobRecord, lineage: Lineage, checkpoint: Checkpoint
) -> Holders:
    """Return the holders to fetch from, newest first. Absent ones are only a last resort."""
    known = _list_holders(state, lineage, checkpoint)
    trusted = [agent for agent in known if state.access.key_of_agent(agent.agent_id) != ""]
    reachable = tuple(agent.agent_id for agent in trusted if agent.is_reachable)
    if reachable or checkpoint.is_stored:
        return reachable
    return tuple(agent.agent_id for agent in trusted if _is_awaited(job, agent, state.clock_ms))


def list_awaited_holders(
    state: RegistryState, job: JobRecord, number: int, clock_ms: int
) -> Holders:
    """Return the agents of which the next attempt would wait for one, if all were absent."""
    lineage = state.jobs.checkpoints.of(job.info.name, number)
    held = [kept for kept in lineage.checkpoints if _list_holders(state, lineage, kept)]
    if not held or lineage.checkpoints[-1].is_stored:
        return ()
    return tuple(
        agent.agent_id
        for checkpoint in lineage.list_of(held[-1].attempt)
        for agent in _list_holders(state, lineage, checkpoint)
        if agent.is_reachable or _is_awaited(job, agent, clock_ms)
    )


def _is_awaited(job: JobRecord, absent: AgentRecord, clock_ms: int) -> bool:
    if absent.is_removed:
        return False
    lost_after_ms = job.info.policy.lost_after_ms
    if lost_after_ms is None:
        return True
    return clock_ms < absent.changed_clock_ms + max(HOLDER_AWAITED_MS, lost_after_ms)
