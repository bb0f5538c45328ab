"""The checker accepts what the API promises, and rejects everything else."""

from collections.abc import Hashable

import pytest

from tests.consistency.history import Record, validate_history
from tests.consistency.model import (
    Cancel,
    Forget,
    Precondition,
    Reply,
    Scale,
    Service,
    ServiceModel,
    Submit,
)
from tests.simulation.linearizability.checker import Operation
from tests.simulation.linearizability.models import Read, Register, Write

Step = tuple[Hashable, Hashable]
LOST = "the response was lost"
OK = Reply(200)
CREATION: Step = (Submit(7), Reply(200, 1))
UNCHANGED = Precondition(40, Service(7, 1))
ABSENT = Precondition()

VIOLATIONS: dict[str, list[Step]] = {
    "an acknowledged job is missing": [(Read(), None)],
    "a change does not find an acknowledged job": [(Cancel(), Reply(404))],
    "a read is stale": [(Submit(8), OK), (Read(), Service(7, 1))],
    "a cancellation has not happened": [(Cancel(), OK), (Read(), Service(7, 1))],
    "a forgotten job returns": [(Cancel(), OK), (Forget(), OK), (Read(), Service(7, 1))],
    "a scaling is repeated": [(Scale(2), OK), (Scale(3), OK), (Read(), Service(7, 1, 2))],
    "an unseen update is repeated": [(Submit(8), LOST), (Submit(9), Reply(200, 4))],
    "a false precondition passes": [(Submit(8, ABSENT), OK)],
    "a precondition misses a scaling": [(Scale(2), OK), (Scale(3, UNCHANGED), OK)],
    "a true precondition fails": [(Submit(8, UNCHANGED), Reply(412))],
    "a refused update is made": [(Submit(8, ABSENT), Reply(412)), (Read(), Service(8, 2))],
}


def in_sequence(*steps: Step) -> list[Record]:
    records = []
    for time_s, (call, response) in enumerate(steps):
        if response == LOST:
            records.append(Record(Operation(time_s, None, call)))
        else:
            records.append(Record(Operation(time_s, time_s + 0.5, call, response)))
    return records


def test_the_whole_life_of_a_service_is_accepted() -> None:
    history = in_sequence(
        (Read(), None),
        (Scale(2), Reply(404)),
        CREATION,
        (Submit(8, UNCHANGED), Reply(200, 2)),
        (Submit(9, UNCHANGED), Reply(412)),
        (Scale(3), OK),
        (Forget(), Reply(409)),
        (Cancel(), OK),
        (Submit(10), Reply(409)),
        (Read(), Service(8, 2, 3, is_cancelled=True)),
        (Forget(), OK),
        (Submit(11, ABSENT), Reply(200, 1)),
    )
    assert validate_history(ServiceModel(), history) is None


@pytest.mark.parametrize("seen", [Service(9, 2), Service(9, 3), Service(8, 3)])
def test_a_change_without_a_response_takes_effect_at_any_time_or_never(seen: Service) -> None:
    history = in_sequence(CREATION, (Submit(8), LOST), (Submit(9), OK), (Read(), seen))
    assert validate_history(ServiceModel(), history) is None


@pytest.mark.parametrize("name", VIOLATIONS)
def test_the_first_impossible_response_is_marked(name: str) -> None:
    history = in_sequence(CREATION, *VIOLATIONS[name], (Cancel(), OK))
    error = validate_history(ServiceModel(), history)
    assert error is not None
    assert error.splitlines()[-1] == f"> {history[-2]}"


def test_a_submission_that_undoes_a_later_update_is_named() -> None:
    history = in_sequence(CREATION, (Submit(8), OK), (Read(), Service(7, 3)))
    error = validate_history(ServiceModel(), history)
    assert error is not None
    assert "the submission of 7 was applied twice, as the versions [1, 3]" in error


def test_only_one_of_two_concurrent_conditional_updates_may_succeed() -> None:
    history = [*in_sequence(CREATION), Record(Operation(1, 4, Submit(8, UNCHANGED), OK))]
    loser = Record(Operation(2, 3, Submit(9, UNCHANGED), Reply(412)))
    winner = Record(Operation(2, 3, Submit(9, UNCHANGED), OK))
    assert validate_history(ServiceModel(), [*history, loser]) is None
    assert validate_history(ServiceModel(), [*history, winner]) is not None


def test_a_role_must_not_return_to_an_earlier_weight() -> None:
    history = in_sequence((Write(2), LOST), (Read(), 2), (Write(3), None), (Read(), 2))
    assert validate_history(Register(), history[:-1]) is None
    assert validate_history(Register(), history) is not None
