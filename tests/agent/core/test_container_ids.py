"""Container ids are unique."""

from tests.harness.agent.one_agent import KEY, OTHER
from trimast.agent.core.container_ids import container_id, fence_of


def test_tasks_that_were_launched_together_have_different_ids() -> None:
    assert container_id(KEY, 7) != container_id(OTHER, 7)
    assert container_id(KEY, 7) != container_id(KEY, 8)
    assert container_id(KEY, 7).startswith("7-")


def test_the_fence_follows_from_the_id() -> None:
    assert fence_of(container_id(KEY, 7), KEY) == 7
    assert fence_of("7", KEY) == 7


def test_an_invalid_id_has_no_fence() -> None:
    for name in (container_id(OTHER, 7), "7-", "-7", "", "seven", "\u0667", "7" * 21):
        assert fence_of(name, KEY) is None
