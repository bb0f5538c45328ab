"""Operations on offered resources (reservations and volumes), and their status updates."""

from enum import StrEnum
from typing import Final

from msgspec.structs import replace

from trimast.model.framework import DEFAULT_ROLE
from trimast.model.ids import AgentId, FrameworkId, OperationId, validate_id
from trimast.model.resource_kind import Kind, kinds_in, rekeyed
from trimast.model.resources import NOTHING, Resources
from trimast.model.value import Value

RESERVED_PATHS: Final = frozenset({"stdout", "stderr", "group"})
"""Names that every sandbox already contains."""
PATH_CHARS_MAX: Final = 1024


class OperationKind(StrEnum):
    """The kind of an operation, named as in `mesos.v1.Offer.Operation.Type`."""

    RESERVE = "reserve"
    UNRESERVE = "unreserve"
    CREATE = "create"
    DESTROY = "destroy"


class Operation(Value):
    """An operation that reserves or unreserves resources, or creates or destroys volumes.

    Attributes:
        resources: The resources with their reservation; volumes for `CREATE` and `DESTROY`.
        operation_id: Chosen by a framework that wants status updates; otherwise None.
    """

    kind: OperationKind
    resources: Resources
    operation_id: OperationId | None = None

    @property
    def consumed(self) -> Resources:
        """The resources that the operation consumes."""
        match self.kind:
            case OperationKind.RESERVE:
                return rekeyed(self.resources, _unreserved)
            case OperationKind.CREATE:
                return rekeyed(self.resources, _without_volume)
            case OperationKind.UNRESERVE | OperationKind.DESTROY:
                return self.resources

    @property
    def converted(self) -> Resources:
        """The resources that replace the consumed ones, with the same amounts."""
        match self.kind:
            case OperationKind.RESERVE | OperationKind.CREATE:
                return self.resources
            case OperationKind.UNRESERVE:
                return rekeyed(self.resources, _unreserved)
            case OperationKind.DESTROY:
                return rekeyed(self.resources, _without_volume)


def validate_operation(operation: Operation) -> str | None:
    """Return an error if the operation is invalid regardless of the agent, or None."""
    name = operation.kind.name
    kinds = kinds_in(operation.resources)
    if not kinds:
        return f"{name} names no resources"
    for kind in kinds:
        if not kind.role or kind.role == DEFAULT_ROLE:
            return f"{name} names {kind.text}, which is not reserved for a role"
    if operation.kind in {OperationKind.RESERVE, OperationKind.UNRESERVE}:
        volumes = [kind.text for kind in kinds if kind.volume is not None]
        if volumes:
            return f"{name} names {volumes[0]}, which is a persistent volume"
        return None
    for kind in kinds:
        error = _validate_volume(kind)
        if error is not None:
            return f"{name} names {kind.text}, {error}"
    names = [(kind.role, kind.volume.persistence_id) for kind in kinds if kind.volume is not None]
    if len(set(names)) < len(names):
        return f"{name} names a persistence ID twice"
    return None


def validate_container_path(path: str) -> str | None:
    """Return an error unless the path is a valid path inside the sandbox, or None."""
    if not path or len(path) > PATH_CHARS_MAX or not path.isprintable():
        return f"must have 1 to {PATH_CHARS_MAX} printable characters, not {path[:100]!r}"
    parts = path.split("/")
    if any(part in {"", ".", ".."} for part in parts):
        return f"must be relative to the sandbox and have no empty part, '.' or '..', not {path!r}"
    if parts[0] in RESERVED_PATHS:
        return f"must not be {parts[0]!r}, which is reserved in the sandbox"
    return None


def _validate_volume(kind: Kind) -> str | None:
    if kind.volume is None:
        return "which is not a persistent volume"
    if kind.name != "disk":
        return "but only disk can be a persistent volume"
    error = validate_id(kind.volume.persistence_id)
    if error is not None:
        return f"whose persistence ID is invalid: {error}"
    error = validate_container_path(kind.volume.container_path)
    if error is not None:
        return f"but a container_path {error}"
    return None


def _unreserved(kind: Kind) -> Kind:
    return Kind(kind.name)


def _without_volume(kind: Kind) -> Kind:
    return replace(kind, volume=None)


class OperationState(StrEnum):
    """The state of an operation, named as in `mesos.v1.OperationState` without its prefix.

    Masters send PENDING, FINISHED, ERROR, UNREACHABLE and UNKNOWN; the SDK adds DROPPED.
    """

    UNSUPPORTED = "unsupported"
    PENDING = "pending"
    FINISHED = "finished"
    FAILED = "failed"
    ERROR = "error"
    DROPPED = "dropped"
    UNREACHABLE = "unreachable"
    GONE_BY_OPERATOR = "gone_by_operator"
    RECOVERING = "recovering"
    UNKNOWN = "unknown"

    @property
    def is_terminal(self) -> bool:
        """No further state follows. UNKNOWN is terminal: no master has applied it or ever will."""
        return self not in {
            OperationState.PENDING,
            OperationState.UNREACHABLE,
            OperationState.RECOVERING,
        }


class OperationUpdate(Value):
    """The status of an operation.

    Attributes:
        uuid: 16 bytes for a committed update, which is resent until it is acknowledged; b"" for the
            response to a query, which is sent once.
        converted: The resulting resources of a FINISHED operation.
    """

    framework_id: FrameworkId
    operation_id: OperationId
    agent_id: AgentId
    state: OperationState
    message: str = ""
    converted: Resources = NOTHING
    uuid: bytes = b""
