"""Rows for the reservations and persistent volumes of one agent."""

from dataclasses import dataclass

from master.registry.state import RegistryState
from trimast.model.ids import AgentId
from trimast.model.resource_kind import kind_of, kinds_in, plain, selected, without_volumes
from trimast.model.resources import NOTHING, Resources


@dataclass(frozen=True, slots=True)
class ReservationRow:
    """The resources that are reserved for one role, excluding volumes."""

    role: str
    resources: str


@dataclass(frozen=True, slots=True)
class VolumeRow:
    """One persistent volume.

    Attributes:
        disk_milli: The size in thousandths of a MiB, or 0 once the volume is destroyed.
        state: "kept", or "removing" until the agent confirms the removal.
    """

    id: str
    role: str
    disk_milli: int
    state: str


def reservation_rows(registry: RegistryState, agent_id: AgentId) -> list[ReservationRow]:
    reserved = without_volumes(registry.reserved.get(agent_id, NOTHING))
    roles = sorted({kind.role for kind in kinds_in(reserved)})
    return [ReservationRow(role, str(plain(_of_role(reserved, role)))) for role in roles]


def _of_role(reserved: Resources, role: str) -> Resources:
    return selected(reserved, lambda kind: kind.role == role)


def volume_rows(registry: RegistryState, agent_id: AgentId) -> list[VolumeRow]:
    sizes = {
        (kind.role, kind.volume.persistence_id): milli
        for text, milli in registry.reserved.get(agent_id, NOTHING).scalars
        if (kind := kind_of(text)).volume is not None
    }
    return [
        VolumeRow(
            record.volume.persistence_id,
            record.volume.role,
            sizes.get((record.volume.role, record.volume.persistence_id), 0),
            "removing" if record.is_doomed else "kept",
        )
        for record in registry.volumes.get(agent_id, ())
    ]
