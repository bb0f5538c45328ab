"""The sequential model of a service without agents, as the HTTP API documents it."""

from dataclasses import dataclass, replace

from tests.simulation.linearizability.checker import REFUTED, Operation
from tests.simulation.linearizability.models import Read


@dataclass(frozen=True, slots=True)
class Service:
    """The state of a service, and the response to a read. A missing service is None."""

    value: int
    version: int
    count: int = 1
    is_cancelled: bool = False


@dataclass(frozen=True, slots=True)
class Precondition:
    """A `modify_index`, and the service that a read has returned with it.

    No value and no count is written twice. So the index must match exactly as long as both are
    unchanged, and the model need not know how the masters choose it.
    """

    index: int = 0
    seen: Service | None = None

    def is_met_by(self, state: Service | None) -> bool:
        if state is None or self.seen is None:
            return state == self.seen
        return (state.value, state.count) == (self.seen.value, self.seen.count)


@dataclass(frozen=True, slots=True)
class Submit:
    """A submission of one instance, with a value that no other submission has."""

    value: int
    only_if: Precondition | None = None


@dataclass(frozen=True, slots=True)
class Scale:
    """A change to a count that no other change has."""

    count: int
    only_if: Precondition | None = None


@dataclass(frozen=True, slots=True)
class Cancel:
    pass


@dataclass(frozen=True, slots=True)
class Forget:
    pass


@dataclass(frozen=True, slots=True)
class Reply:
    """The response to a change, with the version that a submission has made, if that is known."""

    status: int
    version: int | None = None


class ServiceModel:
    """One name of a service. Its version counts the submissions, so a repeated one shows."""

    initial: Service | None = None

    def step(self, state: Service | None, operation: Operation) -> object:
        if isinstance(operation.asked, Read):
            return state if operation.told == state else REFUTED
        refusals = _list_refusals(state, operation.asked)
        after = state if refusals else _apply(state, operation.asked)
        if operation.returned is None:
            return after
        reply = operation.told
        assert isinstance(reply, Reply)
        if reply.status not in (refusals or [200]):
            return REFUTED
        if after is not None and reply.version not in (None, after.version):
            return REFUTED
        return after

    def only_looks(self, operation: Operation) -> bool:
        if isinstance(operation.told, Reply):
            return operation.told.status != 200
        return isinstance(operation.asked, Read)


def _list_refusals(state: Service | None, change: object) -> list[int]:
    """Return the statuses with which a change may be refused, or [] if it must succeed."""
    refusals: list[int] = []
    if state is None and not isinstance(change, Submit):
        refusals.append(404)
    if isinstance(change, Submit | Scale):
        if state is not None and state.is_cancelled:
            refusals.append(409)
        if change.only_if is not None and not change.only_if.is_met_by(state):
            refusals.append(412)
    if isinstance(change, Forget) and state is not None and not state.is_cancelled:
        refusals += [400, 409]
    return refusals


def _apply(state: Service | None, change: object) -> Service | None:
    if isinstance(change, Submit):
        version = 0 if state is None else state.version
        return Service(change.value, version + 1)
    assert state is not None
    if isinstance(change, Scale):
        return replace(state, count=change.count)
    if isinstance(change, Cancel):
        return replace(state, is_cancelled=True)
    assert isinstance(change, Forget), change
    return None
