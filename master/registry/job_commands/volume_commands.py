"""Commands that delete the volumes of jobs, and adopt those that a restored registry lacks."""

from typing import Final

from msgspec.structs import replace

from trimast.master.registry.command import Command, Commit
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.jobs.attempt_numbers import ATTEMPT_MS
from trimast.master.registry.jobs.records import StopReason
from trimast.master.registry.jobs.volumes import add_volume, find_writer, is_away
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.records import JobVolume
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId
from trimast.model.jobs.volumes import HOST_SUFFIX, VolumeKey, parse_volume_id
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.releases import FeatureGate

ADOPTED_MAX: Final = 2_000
"""An agent with this many volumes can add no more by reporting them."""
ADOPTION_MS: Final = 24 * 3_600_000
"""For how long after a restore or a recovery a reported volume gets its original name."""
KEPT_MS: Final = 7 * 24 * 3_600_000
"""For how long after the return of its agent a volume that was given up is kept."""


class DeleteVolume(Command):
    """Gives up a volume at once. Its agent deletes the data when it is connected.

    While the agent is away, nobody can check what that would lose. So the volume only gets another
    name, until it expires or is deleted again.

    Attributes:
        fence: That of its creation, so that a repeated request spares a successor.
    """

    key: VolumeKey
    agent_id: AgentId
    fence: int

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        volume = state.job_volumes.get(self.key)
        if volume is None or volume.held.fence != self.fence or volume.agent_id != self.agent_id:
            return refused(RefusalReason.NOTHING_TO_DO, f"the {self.key} is deleted already")
        writer = find_writer(state, volume)
        if writer is not None and state.agents[self.agent_id].is_reachable:
            detail = (
                f"the {self.key} is used by {writer.info.task_id}; cancel or scale down its job,"
                f" or wait until {self.agent_id} is marked unreachable if it is dead"
            )
            return refused(RefusalReason.INVALID, detail)
        may_have_data = volume.has_data or writer is not None
        if may_have_data and _is_kept(state, volume):
            _set_aside(state, volume)
        else:
            _doom(state, volume)
        if writer is None or not state.is_awaited(writer):
            return APPLIED
        # The attempt must not continue without its data if the machine returns.
        attempt = writer.instance_id
        stop = StopInstances(attempt.job, (attempt.number,), StopReason.LOST)
        outcome = stop.apply(state, commit)
        if isinstance(outcome, Refused):
            return APPLIED
        return outcome

    def __str__(self) -> str:
        return f"delete {self.key} of {self.key.owner or 'nobody'} on agent {self.agent_id}"


def _is_kept(state: RegistryState, volume: JobVolume) -> bool:
    if volume.is_given_up or volume.key.name.endswith(HOST_SUFFIX):
        return False
    return is_away(state, volume.agent_id) and state.follows(FeatureGate.KEEP_GIVEN_UP_VOLUMES)


def _set_aside(state: RegistryState, volume: JobVolume) -> None:
    """Free the name and the quota of a volume for its successor."""
    key = volume.key
    while key in state.job_volumes:
        key = replace(key, name=f"{key.name}-{volume.held.fence}")
    state.drop_job_volume(volume)
    state.put_job_volume(replace(volume, key=key, size_mib=0, path="", is_given_up=True))


def _doom(state: RegistryState, volume: JobVolume) -> None:
    state.drop_job_volume(volume)
    state.volumes[volume.agent_id] = tuple(
        replace(record, is_doomed=record.is_doomed or record.volume == volume.held)
        for record in state.volumes[volume.agent_id]
    )


class AgeVolumes(Command):
    """Starts, interrupts or ends the week for which an agent keeps its given-up volumes."""

    SINCE = FeatureGate.KEEP_GIVEN_UP_VOLUMES

    agent_id: AgentId

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        for volume in list_aging_volumes(state, self.agent_id, commit.clock_ms):
            if is_away(state, self.agent_id):
                state.put_job_volume(replace(volume, expires_ms=None))
            elif volume.expires_ms is None:
                state.put_job_volume(replace(volume, expires_ms=commit.clock_ms + KEPT_MS))
            else:
                _doom(state, volume)
        return APPLIED

    def __str__(self) -> str:
        return f"age the given-up volumes of agent {self.agent_id}"


def list_aging_volumes(state: RegistryState, agent_id: AgentId, clock_ms: int) -> list[JobVolume]:
    """Return the volumes that `AgeVolumes` would change."""

    def is_due(volume: JobVolume) -> bool:
        if is_away(state, agent_id):
            # The week begins again after a machine has been lost again, but not after a restart.
            return volume.expires_ms is not None and not state.agents[agent_id].is_reachable
        return volume.expires_ms is None or volume.expires_ms <= clock_ms

    volumes = state.job_volumes_on(agent_id)
    return [volume for volume in volumes if volume.is_given_up and is_due(volume)]


class AdoptVolumes(Command):
    """Adds the volumes that an agent has created after the state that the cluster has resumed."""

    agent_id: AgentId
    volume_ids: tuple[str, ...]

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        agent = state.agents.get(self.agent_id)
        machine = state.pool_machines.get(self.agent_id)
        if agent is None or agent.is_removed or (machine is not None and machine.stage.is_leaving):
            return refused(RefusalReason.AGENT_GONE, f"{self.agent_id} is being removed")
        known = {record.volume for record in state.volumes.get(self.agent_id, ())}
        # Later, a compromised agent must not attract instances with the names of their volumes.
        resumed_ms = state.restore.first_attempt * ATTEMPT_MS - state.restore.skew_ms
        is_late = not state.restore.is_held and commit.clock_ms - resumed_ms > ADOPTION_MS
        for original, held in filter(None, map(parse_volume_id, self.volume_ids)):
            key = original
            if is_late or key in state.job_volumes:
                # Only the user knows which data is right, so it stays under another name.
                key = replace(key, name=f"{key.name}-{held.fence}")
            if held not in known and key not in state.job_volumes and len(known) < ADOPTED_MAX:
                known.add(held)
                add_volume(state, JobVolume(key, self.agent_id, held, has_data=True))
        return APPLIED

    def __str__(self) -> str:
        return f"adopt {len(self.volume_ids)} volumes of agent {self.agent_id}"

    @property
    def weight(self) -> int:
        return 1 + len(self.volume_ids)
