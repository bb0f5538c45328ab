"""Each delivery has its own time of repetition."""

from trimast.master.leader.frameworks.deliveries import Deliveries, Delivery
from trimast.model.ids import FrameworkId, TaskId, TaskKey

KEY = TaskKey(FrameworkId("f1"), TaskId("t1"))


def a_delivery(uuid: bytes, retry_at_ms: int, attempts: int = 1) -> Delivery[TaskKey]:
    return Delivery(KEY, uuid, attempts, retry_at_ms)


def test_due_deliveries_are_returned_once() -> None:
    deliveries = Deliveries[TaskKey]()
    late, early = a_delivery(b"late", 90, attempts=2), a_delivery(b"early", 10)
    deliveries.add(late)
    deliveries.add(early)
    deliveries.add(a_delivery(b"next", 20))
    assert deliveries.take_due(10, limit=9) == [early]
    assert deliveries.take_due(10, limit=9) == []
    assert len(deliveries.take_due(90, limit=1)) == 1
    assert len(deliveries) == 1


def test_an_acknowledged_delivery_is_not_due_any_more() -> None:
    deliveries = Deliveries[TaskKey]()
    deliveries.add(a_delivery(b"one", 10))
    assert b"one" in deliveries
    deliveries.remove(b"one")
    deliveries.remove(b"never sent")
    assert b"one" not in deliveries
    assert deliveries.take_due(10, limit=9) == []


def test_a_repeated_delivery_is_stored_once() -> None:
    deliveries = Deliveries[TaskKey]()
    deliveries.add(a_delivery(b"one", 10))
    deliveries.add(a_delivery(b"one", 30, attempts=2))
    assert len(deliveries) == 1
    assert deliveries.take_due(10, limit=9) == []
