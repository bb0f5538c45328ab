"""The details of a framework, and the reservations and volumes of an agent."""

from typing import Final

from msgspec import Struct

from trimast.master.leader.allocator.shares import WHOLE_CLUSTER, dominant_share
from trimast.master.leader.state import LeaderState
from trimast.master.registry.records import FrameworkRecord, Participant
from trimast.master.registry.state import RegistryState
from trimast.master.views.rows import FrameworkRow, framework_row
from trimast.model.disk_use import DiskUse
from trimast.model.ids import AgentId
from trimast.model.jobs.volumes import VOLUME_ROLE
from trimast.model.resource_kind import kind_of, kinds_in, plain, selected, without_volumes
from trimast.model.resources import NOTHING, Resources

ROWS_MAX: Final = 100


class HeldOffer(Struct, frozen=True):
    """An outstanding offer, or resources that the framework has declined.

    Attributes:
        agent_id: The id of the agent.
        resources: The resources, such as `cpus:8;mem:16000`.
        left_ms: The time until the offer is rescinded or the filter expires.
    """

    agent_id: AgentId
    resources: str
    left_ms: int


class FrameworkDetails(Struct, frozen=True):
    """The allocation state of one framework.

    Attributes:
        framework: The framework, as in the list of frameworks.
        roles: The roles with which it has subscribed.
        share_milli: The dominant share of the cluster in thousandths, including offers.
        offers, filters: At most 100 of each.
        offers_count, filters_count: The total number of each.
    """

    framework: FrameworkRow
    roles: tuple[str, ...]
    share_milli: int
    offers: list[HeldOffer]
    offers_count: int
    filters: list[HeldOffer]
    filters_count: int


def framework_details(
    state: LeaderState, framework: FrameworkRecord, now_ms: int
) -> FrameworkDetails:
    framework_id = framework.framework_id
    ledger = state.ledger
    held = ledger.held_by_framework(framework_id).amounts.scalars
    share = dominant_share(held, state.allocator.order.cluster)
    offers = ledger.offers_to(framework_id)
    filters = [
        declined
        for role in framework.info.roles
        for declined in state.allocator.filters.of(Participant(framework_id, role)).items()
    ]
    return FrameworkDetails(
        framework=framework_row(state.registry, framework, state.frameworks.stream_of),
        roles=framework.info.roles,
        share_milli=share * 1000 // WHOLE_CLUSTER,
        offers=[
            HeldOffer(
                offer.agent_id,
                str(offer.resources),
                max(0, ledger.open_offers[offer.offer_id].expires_ms - now_ms),
            )
            for offer in offers[:ROWS_MAX]
        ],
        offers_count=len(offers),
        filters=[
            HeldOffer(agent_id, str(declined.resources), max(0, declined.until_ms - now_ms))
            for agent_id, declined in filters[:ROWS_MAX]
        ],
        filters_count=len(filters),
    )


class ReservationRow(Struct, frozen=True):
    """The resources that are reserved for one role, excluding volumes.

    Attributes:
        role: The name of the role.
        resources: The resources, such as `cpus:8;mem:16000`.
    """

    role: str
    resources: str


class VolumeRow(Struct, frozen=True):
    """One persistent volume.

    Attributes:
        id: Its persistence id.
        role: The role that owns it.
        disk_milli: The size in thousandths of a MiB, or 0 once the volume is destroyed.
        state: "kept", or "removing" until the agent confirms the removal.
        used_bytes: The space that its files take, or null if that is not known.
    """

    id: str
    role: str
    disk_milli: int
    state: str
    used_bytes: int | None = None


def reservation_rows(registry: RegistryState, agent_id: AgentId) -> list[ReservationRow]:
    reserved = without_volumes(registry.reserved.get(agent_id, NOTHING))
    roles = sorted({kind.role for kind in kinds_in(reserved)})
    return [ReservationRow(role, str(plain(_of_role(reserved, role)))) for role in roles]


def _of_role(reserved: Resources, role: str) -> Resources:
    return selected(reserved, lambda kind: kind.role == role)


def volume_rows(registry: RegistryState, agent_id: AgentId, disk: DiskUse) -> list[VolumeRow]:
    sizes = {
        (kind.role, kind.volume.persistence_id): milli
        for text, milli in registry.reserved.get(agent_id, NOTHING).scalars
        if (kind := kind_of(text)).volume is not None
    }
    for volume in registry.job_volumes_on(agent_id):
        sizes[volume.held.role, volume.held.persistence_id] = volume.size_mib * 1000
    used_bytes = {(VOLUME_ROLE, use.volume_id): use.used_bytes for use in disk.volumes}
    return [
        VolumeRow(
            id=record.volume.persistence_id,
            role=record.volume.role,
            disk_milli=sizes.get((record.volume.role, record.volume.persistence_id), 0),
            state="removing" if record.is_doomed else "kept",
            used_bytes=used_bytes.get((record.volume.role, record.volume.persistence_id)),
        )
        for record in registry.volumes.get(agent_id, ())
    ]
