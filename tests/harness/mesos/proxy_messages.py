"""Calls of frameworks, and events of masters."""

from trimast.protos.mesos.v1.mesos_pb2 import Offer
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call, Event


def launch(*task_ids: str, as_group: bool = False) -> Call:
    """Return an ACCEPT of the offer o1."""
    call = Call(type=Call.ACCEPT)
    call.accept.offer_ids.add().value = "o1"
    operation = call.accept.operations.add()
    if as_group:
        operation.type = Offer.Operation.LAUNCH_GROUP
        tasks = operation.launch_group.task_group.tasks
    else:
        operation.type = Offer.Operation.LAUNCH
        tasks = operation.launch.task_infos
    for task_id in task_ids:
        tasks.add(name=task_id).task_id.value = task_id
    return call


def subscribed(framework_id: str = "f1") -> Event:
    event = Event(type=Event.SUBSCRIBED)
    event.subscribed.framework_id.value = framework_id
    event.subscribed.heartbeat_interval_seconds = 2
    return event


def offers(*offer_ids: str) -> Event:
    event = Event(type=Event.OFFERS)
    for offer_id in offer_ids:
        offer = event.offers.offers.add(hostname="a1")
        offer.id.value = offer_id
        offer.framework_id.value = "f1"
        offer.agent_id.value = "s1"
        offer.url.scheme = "http"
        offer.url.address.ip = "10.0.0.9"
        offer.url.address.port = 5051
    return event


def update(task_id: str, message: str = "") -> Event:
    event = Event(type=Event.UPDATE)
    event.update.status.task_id.value = task_id
    event.update.status.message = message
    return event
