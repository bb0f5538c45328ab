"""Records the checkpoint that an attempt leaves, and chooses the one that the next attempt gets.

The unit of both is a team: all instances of a gang, or else one instance. A team can resume from
an attempt only if each member has its checkpoint of that attempt.
"""

from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from trimast.master.registry.checkpoints.copies import with_copies, without_holders
from trimast.master.registry.checkpoints.table import Checkpoint, Holders, Lineage, Resumption
from trimast.master.registry.jobs.attempts import Attempt, EndReason
from trimast.master.registry.jobs.lifecycle import HEALTHY_MS
from trimast.master.registry.jobs.records import JobRecord, numbers_in
from trimast.master.registry.records import AgentRecord, TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.jobs.checkpoints import TakenCheckpoint
from trimast.model.jobs.choices import EARLIER_MAX
from trimast.model.jobs.start_error import StartError
from trimast.model.releases import Rule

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
    if taken is not None and not state.follows(Rule.MERGE_CHECKPOINTS):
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
        source = lineage.find(lineage.resumption_of(record.attempt).source)
        if source is None:
            return lineage
        # The agent has not tried the other holders, which may have intact copies.
        source = without_holders(source, lineage.offered)
        return with_copies(lineage, replace(source, is_stored=False))
    if record.reason is EndReason.NEVER_STARTED:
        return lineage
    if taken is None or taken.error:
        cause = record.reason if taken is None else taken.error
        return replace(lineage, gaps=(f"attempt {record.attempt} left no checkpoint ({cause})",))
    checkpoint = Checkpoint(
        attempt=record.attempt,
        fence=fence,
        digest=taken.digest,
        size_bytes=taken.size_bytes,
        holders=(record.agent_id,),
        is_stored=taken.is_stored,
        is_empty=taken.is_empty,
        changes_digest=taken.changes_digest,
        changes_bytes=taken.changes_bytes,
    )
    if taken.had_conflicts:
        lineage = lineage.with_note(record.attempt, _CONFLICT)
    return replace(lineage, checkpoints=(*lineage.checkpoints, checkpoint), gaps=())


def _prune(state: RegistryState, job: JobRecord, team: Sequence[Lineage], ended: int) -> None:
    """Drop the checkpoints of an idle team from which no attempt needs to resume.

    It keeps its newest complete attempt, those to fall back on if that is torn, and the newest
    stored one before it.
    """
    newest = _find_newest(team, lambda _checkpoint: True)
    fallback = _find_newest(team, lambda kept: kept.is_stored and kept.attempt != newest)
    attempts = {newest, fallback}
    if state.follows(Rule.KEEP_EARLIER_CHECKPOINTS):
        attempts.update(_select_earlier(state, team, ended))
    if job.info.policy.is_gang and len(team) < job.info.count:
        # A retry brings the failed instances back, and needs an attempt that they have too.
        gang = [
            state.jobs.checkpoints.of(job.info.name, number) for number in range(job.info.count)
        ]
        attempts.add(_find_newest(gang, lambda _checkpoint: True))
    for lineage in team:
        gaps = lineage.gaps
        if lineage.checkpoints and lineage.checkpoints[-1].attempt != newest:
            gaps = lineage.with_gap(_describe_incomplete(lineage.checkpoints[-1])).gaps
        needed = tuple(kept for kept in lineage.checkpoints if kept.attempt in attempts)
        state.jobs.checkpoints.put(replace(lineage, checkpoints=needed, gaps=gaps))


def _select_earlier(state: RegistryState, team: Sequence[Lineage], ended: int) -> list[int | None]:
    """Return the attempts to go back to if the checkpoint of the attempt `ended` is torn.

    An attempt that saves has loaded its source, unless it has only logged its failure to do so.
    """
    complete = sorted(_find_complete(team, lambda _checkpoint: True))
    left = [lineage.find(ended) for lineage in team]
    if ended not in complete or all(kept and kept.is_unchanged for kept in left):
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
    source = _find_newest(team, lambda checkpoint: _is_available(state, job, checkpoint))
    # Often only one instance of a gang saves anything.
    is_empty = all(kept.is_empty for member in team if (kept := member.find(source)))
    for task, lineage in zip(tasks, team, strict=True):
        note = _explain_choice(state, job, lineage, source)
        if is_empty and not note:
            note = f"it was empty; write to {job.info.run.checkpoint} in the sandbox"
        resumptions = lineage.resumptions
        if (source, note) != (resumptions[-1].source, resumptions[-1].note):
            limit = RESUMPTIONS_MIN + EARLIER_MAX // job.info.count
            resumption = Resumption(task.instance_id.attempt, source, note)
            resumptions = (*resumptions, resumption)[-limit:]
        checkpoint = lineage.find(source)
        offered = () if checkpoint is None else _select_holders(state, job, checkpoint)
        table.put(replace(lineage, resumptions=resumptions, offered=offered))


def _explain_choice(
    state: RegistryState, job: JobRecord, lineage: Lineage, source: int | None
) -> str:
    """Return why the checkpoint of `source` lacks the latest work of an instance, or ""."""
    if not lineage.checkpoints or lineage.checkpoints[-1].attempt == source:
        return lineage.describe_gaps()
    skipped = lineage.checkpoints[-1]
    if _is_available(state, job, skipped):
        reason = _describe_incomplete(skipped)
    else:
        holders = ", ".join(skipped.holders)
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


def _find_newest(team: Sequence[Lineage], accepts: Callable[[Checkpoint], bool]) -> int | None:
    """Return the newest attempt of which each member has an acceptable checkpoint, or None."""
    return max(_find_complete(team, accepts), default=None)


def _find_complete(team: Sequence[Lineage], accepts: Callable[[Checkpoint], bool]) -> set[int]:
    attempts = [{kept.attempt for kept in member.checkpoints if accepts(kept)} for member in team]
    return set.intersection(*attempts)


def _is_available(state: RegistryState, job: JobRecord, checkpoint: Checkpoint) -> bool:
    return checkpoint.is_stored or bool(_select_holders(state, job, checkpoint))


def _select_holders(state: RegistryState, job: JobRecord, checkpoint: Checkpoint) -> Holders:
    """Return the holders to fetch from, newest first. Absent ones are only a last resort."""
    known = filter(None, map(state.agents.get, reversed(checkpoint.holders)))
    trusted = [agent for agent in known if state.access.key_of_agent(agent.agent_id) != ""]
    reachable = tuple(agent.agent_id for agent in trusted if agent.is_reachable)
    if reachable or checkpoint.is_stored:
        return reachable
    return tuple(agent.agent_id for agent in trusted if _is_awaited(job, agent, state.clock_ms))


def list_awaited_holders(
    state: RegistryState, job: JobRecord, number: int, clock_ms: int
) -> Holders:
    """Return the agents of which the next attempt would wait for one, if all were absent."""
    checkpoints = state.jobs.checkpoints.of(job.info.name, number).checkpoints
    if not checkpoints or checkpoints[-1].is_stored:
        return ()
    holders = filter(None, map(state.agents.get, checkpoints[-1].holders))
    return tuple(
        agent.agent_id
        for agent in holders
        if agent.is_reachable or _is_awaited(job, agent, clock_ms)
    )


def _is_awaited(job: JobRecord, absent: AgentRecord, clock_ms: int) -> bool:
    if absent.is_removed:
        return False
    lost_after_ms = job.info.policy.lost_after_ms
    if lost_after_ms is None:
        return True
    return clock_ms < absent.changed_clock_ms + max(HOLDER_AWAITED_MS, lost_after_ms)
