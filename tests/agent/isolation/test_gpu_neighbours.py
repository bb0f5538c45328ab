"""A task gets GPUs behind the same switch if it can, and otherwise of the same NUMA node."""

import pytest

from agent.isolation.gpu_neighbours import nearest

PLACES = {str(n): (f"node{n // 4}", f"switch{n // 2}", f"port{n}") for n in range(8)}


@pytest.mark.parametrize(
    ("free", "number", "chosen"),
    [
        ("01234567", 1, "0"),
        ("01234567", 3, "012"),
        ("1234567", 2, "23"),
        ("1234567", 4, "4567"),
        ("124567", 2, "45"),
        ("0357", 2, "03"),
        ("357", 2, "57"),
        ("37", 2, "37"),
        # Small tasks take what is left, and keep pairs and nodes whole.
        ("0123457", 1, "7"),
        ("012367", 2, "67"),
    ],
)
def test_the_nearest_ones_are_chosen(free: str, number: int, chosen: str) -> None:
    assert nearest(list(free), number, PLACES) == tuple(chosen)


def test_without_places_the_first_ones_are_chosen() -> None:
    assert nearest(["5", "10", "2"], 2, {}) == ("5", "10")
    assert nearest(["9", "0"], 2, PLACES) == ("9", "0")
