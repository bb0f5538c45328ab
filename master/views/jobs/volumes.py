"""Describes the volumes of jobs, and explains how they hold up an instance."""

from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from trimast.master.leader.scheduler.volume_pins import PINNED_MAX, Pins
from trimast.master.leader.state import LeaderState
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.volumes import find_needs, find_writer
from trimast.master.registry.records import JobVolume
from trimast.master.registry.state import RegistryState
from trimast.master.views.rows import disk_use_of
from trimast.model.ids import AgentId
from trimast.model.jobs.volumes import VOLUME_ROLE, parse_volume_id

EXPLAINED_MAX: Final = 3


class JobVolumeRow(Struct, frozen=True):
    """The volume of one instance.

    Attributes:
        name: Its name. `JOB@host` stands for the writable host paths of a service.
        instance: The number of the instances that get it.
        user: The user who owns it.
        agent_id: The agent that has its data.
        is_reachable: Whether that agent is reachable.
        role: The role toward whose disk quota it counts.
        size_mib: The size with which it counts.
        used_bytes: The space that its files really take, or null if that is not known.
        used_inodes: The number of its files and directories, or null if that is not known.
        job: The job that has used it last, or "".
        task_id: The task that may be using it, or "".
        fence: Distinguishes it from earlier and later volumes of the same name.
        is_given_up: Whether it was deleted while its agent was away, and has been renamed.
        expires_at_ms: When such a volume is erased, or null if its week has not begun.
    """

    name: str
    instance: int
    user: str
    agent_id: str
    is_reachable: bool
    role: str
    size_mib: int
    used_bytes: int | None
    used_inodes: int | None
    job: str
    task_id: str
    fence: int
    is_given_up: bool = False
    expires_at_ms: int | None = None


def describe_volume(
    registry: RegistryState, volume: JobVolume, leader: LeaderState | None
) -> JobVolumeRow:
    measured = disk_use_of(leader, volume.agent_id).find_volume(volume.held.persistence_id)
    writer = find_writer(registry, volume)
    agent = registry.agents.get(volume.agent_id)
    expires_at_ms = None
    if leader is not None and volume.expires_ms is not None:
        expires_at_ms = leader.to_wall(volume.expires_ms)
    return JobVolumeRow(
        name=volume.key.name,
        instance=volume.key.number,
        user=volume.key.owner,
        agent_id=volume.agent_id,
        is_reachable=agent is not None and agent.is_reachable,
        role=volume.role,
        size_mib=volume.size_mib,
        used_bytes=None if measured is None else measured.used_bytes,
        used_inodes=None if measured is None else measured.used_inodes,
        job="" if volume.last_user is None else volume.last_user.job,
        task_id="" if writer is None else writer.info.task_id,
        fence=volume.held.fence,
        is_given_up=volume.is_given_up,
        expires_at_ms=expires_at_ms,
    )


def find_pending_deletions(registry: RegistryState, agent_id: AgentId) -> Iterator[JobVolume]:
    """Yield the deleted volumes that an agent has yet to free, under their original names."""
    for record in registry.volumes.get(agent_id, ()):
        if not record.is_doomed or record.volume.role != VOLUME_ROLE:
            continue
        if parsed := parse_volume_id(record.volume.persistence_id):
            key, held = parsed
            owner = record.recipient or key.owner
            yield JobVolume(replace(key, owner=owner), agent_id, held)


def explain_volumes(state: LeaderState, job: JobRecord) -> Iterator[str]:
    """Yield lines about the first instances that wait for their volumes, or cannot leave them."""
    info = job.info
    if not info.run.claims or job.cancelled or job.ended_at_ms is not None:
        return
    registry = state.registry
    unfinished = chain(registry.jobs.instances.get(info.name, ()), job.never_tried)
    numbers = [number for number in islice(unfinished, PINNED_MAX) if number < info.count]
    blocked = Pins(state.jobs, info, numbers).blocked
    explained = (_explain_instance(state, job, number, blocked.get(number)) for number in numbers)
    waiting = filter(None, explained)
    for lines in islice(waiting, EXPLAINED_MAX):
        yield from lines
    if any(waiting):
        yield "more instances depend on their volumes; see: trimast volume list"


def _explain_instance(
    state: LeaderState, job: JobRecord, number: int, obstacle: str | None
) -> list[str]:
    registry = state.registry
    name = f"{job.info.name}.{number}"
    needs = find_needs(registry, job.info, number)
    homes = ", ".join(sorted(needs.homes))
    if any(state.agents.active_link(home) is None for home in needs.homes):
        names = " ".join(volume.key.name for volume in needs.existing)
        command = f"trimast volume delete {names} --instance {number}"
        if len(needs.homes) == 1:
            command += f" --agent {homes}"
        restores = (
            f"to start from a dump instead: trimast volume restore {volume.key.name}"
            f" --instance {number} --from JOB (see docs/tutorials/shop.md)"
            for volume in needs.existing
            if volume.path
        )
        return [
            f"{name} waits for {homes}, which has its data",
            *_explain_moves(state, needs.homes),
            f"to give that data up and start empty: {command}",
            *restores,
        ]
    if obstacle and homes:
        return [f"{name} has its data on {homes}, but {obstacle}"]
    if obstacle:
        return [f"{name} cannot get its volumes: {obstacle}"]
    instance = registry.jobs.instance(job.info.name, number)
    is_draining = any(registry.agents[home].drain is not None for home in needs.homes)
    if homes and (is_draining or instance is None or not instance.is_running):
        return [f"{name} can run only on {homes}, which has its data"]
    return []


def _explain_moves(state: LeaderState, homes: Iterable[AgentId]) -> Iterator[str]:
    for home in sorted(homes):
        move = state.agents.status(home).move
        if move is not None and move.needs_confirmation:
            yield (
                f"the disk of {home}, or a copy of it, has appeared at {move.address}; "
                "trimast status says how to confirm a move"
            )
