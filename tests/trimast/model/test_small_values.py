"""Ids, attributes, inventories, impairments and retry delays."""

from random import Random

import pytest

from trimast.model.agent import HeldTask, inventory_digest
from trimast.model.attributes import Attribute, attributes_from_text
from trimast.model.backoff import exponential_delay_ms, retry_delay_ms
from trimast.model.ids import FrameworkId, TaskId, validate_id
from trimast.model.impairment import Impairment


@pytest.mark.parametrize("text", ["a", "task-1", "ünï.côde", "x" * 255, "a b"])
def test_valid_ids_are_accepted(text: str) -> None:
    assert validate_id(text) is None


@pytest.mark.parametrize(
    "text", ["", ".", "..", "a/b", "a\\b", "a\nb", "a\0", "\x1b[0m", "x" * 256]
)
def test_invalid_ids_are_refused(text: str) -> None:
    assert validate_id(text) is not None


def test_attributes_are_parsed_from_text() -> None:
    attributes = (Attribute("rack", "r1"), Attribute("zone", "a:b"))
    assert attributes_from_text("rack:r1; zone:a:b") == attributes
    for wrong in ("rack", "rack:", ":r1"):
        with pytest.raises(ValueError, match="should look like rack:r1"):
            attributes_from_text(wrong)


def held(task_id: str, fence: int) -> HeldTask:
    return HeldTask(FrameworkId("f"), TaskId(task_id), fence)


def test_the_digest_of_an_inventory_does_not_depend_on_the_order() -> None:
    one, two = held("a", 1), held("b", 2)
    assert inventory_digest([one, two]) == inventory_digest([two, one])
    different = [[], [one], [two], [one, held("b", 3)]]
    assert len({inventory_digest(tasks) for tasks in different}) == len(different)


def test_retry_delays_grow_up_to_a_maximum() -> None:
    random = Random(1)
    for attempt in range(40):
        ceiling_ms = min(1_000, 10 << attempt)
        delay_ms = retry_delay_ms(attempt, random, first_ms=10, max_ms=1_000)
        assert ceiling_ms // 2 <= delay_ms <= ceiling_ms


def test_a_delay_doubles_up_to_its_maximum() -> None:
    attempts = (0, 1, 2, 3, 10**12)
    delays_ms = [exponential_delay_ms(attempt, first_ms=5, max_ms=30) for attempt in attempts]
    assert delays_ms == [5, 10, 20, 30, 30]


def test_only_a_full_or_stalled_disk_prevents_writes() -> None:
    preventing = {impairment for impairment in Impairment if impairment.prevents_writes}
    assert preventing == {Impairment.DISK_FULL, Impairment.DISK_STALLED}
