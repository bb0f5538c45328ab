"""Updates about operations that have an id, sent to their framework."""

from enum import StrEnum

from trimast.model.ids import AgentId, FrameworkId, OperationId
from trimast.model.resources import NOTHING, Resources
from trimast.model.value import Value


class OperationState(StrEnum):
    """Named as in `mesos.v1.OperationState`, without its prefix.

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
