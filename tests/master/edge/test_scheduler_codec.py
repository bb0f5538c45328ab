"""Conversion between scheduler calls and the leader's events and effects."""

import contextlib
import math

import pytest
from google.protobuf.message import DecodeError
from hypothesis import given, settings
from hypothesis import strategies as st

from master.edge.scheduler_codec import (
    RECONCILED_MAX,
    STEPS_MAX,
    FrameworkEffect,
    error_event,
    event_from_call,
    event_from_effect,
)
from master.leader import effects as fx
from master.leader import events as ev
from master.leader.steps import InvalidOperation, InvalidTask, Step
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.scheduler import scheduler_pb2
from tests.master.led_cluster import AGENT, FRAMEWORK, STREAM, TASK, TWO_CORES, a_report, a_task
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.offer_codec import offer_from_proto
from trimast.edge.wire.status_codec import status_from_proto
from trimast.edge.wire.task_codec import task_info_to_proto
from trimast.model.ids import OfferId
from trimast.model.offer import REFUSE_DEFAULT_MS, REFUSE_MAX_MS, Offer
from trimast.model.task_lifecycle import TaskState

Call = scheduler_pb2.Call
MASTER = mesos_pb2.MasterInfo(id="m1", ip=0, port=1)


def an_accept(*tasks: mesos_pb2.TaskInfo) -> scheduler_pb2.Call:
    call = Call(type=Call.ACCEPT)
    call.accept.offer_ids.add(value="o1")
    operation = call.accept.operations.add(type=mesos_pb2.Offer.Operation.LAUNCH)
    operation.launch.task_infos.extend(tasks)
    return call


def test_an_accept_names_its_offers_and_its_tasks() -> None:
    event = event_from_call(STREAM, an_accept(task_info_to_proto(a_task())))
    assert event == ev.OffersAccepted(STREAM, (OfferId("o1"),), (a_task(),), REFUSE_DEFAULT_MS)


def test_an_invalid_task_does_not_affect_the_others() -> None:
    broken = task_info_to_proto(a_task())
    del broken.resources[:]
    event = event_from_call(STREAM, an_accept(broken, task_info_to_proto(a_task())))
    assert isinstance(event, ev.OffersAccepted)
    assert event.launches == (InvalidTask(TASK, "Task uses no resources"), a_task())


def test_contradictory_task_settings_are_refused() -> None:
    task = task_info_to_proto(a_task())
    task.container.type = mesos_pb2.ContainerInfo.MESOS
    task.container.network_infos.add(name="none")
    task.health_check.type = mesos_pb2.HealthCheck.TCP
    task.health_check.tcp.port = 80
    event = event_from_call(STREAM, an_accept(task))
    assert isinstance(event, ev.OffersAccepted)
    [launch] = event.launches
    assert isinstance(launch, InvalidTask)
    assert "cannot be checked by HTTP or TCP" in launch.error


def test_an_accept_without_operations_is_a_decline() -> None:
    call = Call(type=Call.ACCEPT)
    call.accept.offer_ids.add(value="o1")
    call.accept.filters.refuse_seconds = 1.5
    assert event_from_call(STREAM, call) == ev.OffersDeclined(STREAM, (OfferId("o1"),), 1_500)


@pytest.mark.parametrize(
    ("seconds", "ms"),
    [
        (0.0, 0),
        (0.25, 250),
        (-1.0, REFUSE_DEFAULT_MS),
        (math.nan, REFUSE_DEFAULT_MS),
        (math.inf, REFUSE_MAX_MS),
        (1e300, REFUSE_MAX_MS),
    ],
)
def test_an_invalid_filter_counts_as_the_default(seconds: float, ms: int) -> None:
    call = Call(type=Call.DECLINE)
    call.decline.offer_ids.add(value="o1")
    call.decline.filters.refuse_seconds = seconds
    event = event_from_call(STREAM, call)
    assert isinstance(event, ev.OffersDeclined)
    assert event.refuse_ms == ms


def test_simple_calls_are_decoded() -> None:
    kill = Call(type=Call.KILL)
    kill.kill.task_id.value = TASK
    kill.kill.kill_policy.grace_period.nanoseconds = 2_000_000_000
    assert event_from_call(STREAM, kill) == ev.KillRequested(STREAM, TASK, None, 2_000)
    acknowledge = Call(type=Call.ACKNOWLEDGE)
    acknowledge.acknowledge.agent_id.value = AGENT
    acknowledge.acknowledge.task_id.value = TASK
    acknowledge.acknowledge.uuid = b"u" * 16
    assert event_from_call(STREAM, acknowledge) == ev.ReportAcknowledged(STREAM, TASK, b"u" * 16)
    reconcile = Call(type=Call.RECONCILE)
    reconcile.reconcile.tasks.add().task_id.value = TASK
    assert event_from_call(STREAM, reconcile) == ev.ReconciliationRequested(STREAM, ((TASK, None),))


def test_a_framework_without_an_id_is_new() -> None:
    call = Call(type=Call.SUBSCRIBE)
    call.subscribe.framework_info.name, call.subscribe.framework_info.user = "n", "u"
    event = event_from_call(STREAM, call)
    assert isinstance(event, ev.FrameworkSubscribed)
    assert (event.framework_id, event.info.name, event.info.roles) == (None, "n", ("*",))


def test_suppress_and_revive_have_roles() -> None:
    suppress = Call(type=Call.SUPPRESS)
    suppress.suppress.roles.append("web")
    assert event_from_call(STREAM, suppress) == ev.OffersSuppressed(STREAM, ("web",))
    assert event_from_call(STREAM, Call(type=Call.REVIVE)) == ev.OffersRevived(STREAM)


def test_calls_without_effect_are_accepted() -> None:
    for kind in ("REQUEST", "ACCEPT_INVERSE_OFFERS", "DECLINE_INVERSE_OFFERS"):
        call = Call(type=Call.Type.Value(kind))
        with pytest.raises(BadMessage, match=f"Expecting '{kind.lower()}' to be present"):
            event_from_call(STREAM, call)
        getattr(call, kind.lower()).SetInParent()
        assert event_from_call(STREAM, call) is None


def test_a_framework_can_only_update_itself() -> None:
    call = Call(type=Call.UPDATE_FRAMEWORK)
    call.framework_id.value = "f1"
    info = call.update_framework.framework_info
    info.name, info.user, info.id.value = "n", "u", "f2"
    with pytest.raises(BadMessage, match="differs from 'update_framework"):
        event_from_call(STREAM, call)
    info.id.value = "f1"
    call.update_framework.suppressed_roles.append("*")
    event = event_from_call(STREAM, call)
    assert isinstance(event, ev.FrameworkUpdateRequested)
    assert (event.info.name, event.suppressed, event.request) == ("n", frozenset("*"), 0)
    call.update_framework.suppressed_roles.append("other")
    with pytest.raises(BadMessage, match="Suppressed roles must be contained"):
        event_from_call(STREAM, call)


def test_very_large_calls_are_refused() -> None:
    accept = Call(type=Call.ACCEPT)
    launch = accept.accept.operations.add(type=mesos_pb2.Offer.Operation.LAUNCH).launch
    for _ in range(STEPS_MAX):
        task = launch.task_infos.add(name="")
        task.task_id.value = task.agent_id.value = "x"
    with pytest.raises(BadMessage, match="has at most 10000 tasks"):
        event_from_call(STREAM, accept)
    reconcile = Call(type=Call.RECONCILE)
    for _ in range(RECONCILED_MAX + 1):
        reconcile.reconcile.tasks.add().task_id.value = "x"
    with pytest.raises(BadMessage, match="names at most 50000 tasks"):
        event_from_call(STREAM, reconcile)


def test_missing_fields_are_named() -> None:
    call = Call(type=Call.ACKNOWLEDGE)
    call.acknowledge.uuid = b"short"
    with pytest.raises(BadMessage, match=r"Not initialized.*acknowledge.agent_id"):
        event_from_call(STREAM, call)


def test_a_uuid_of_another_length_is_refused() -> None:
    call = Call(type=Call.ACKNOWLEDGE)
    call.acknowledge.agent_id.value = AGENT
    call.acknowledge.task_id.value = TASK
    call.acknowledge.uuid = b"short"
    with pytest.raises(BadMessage, match="Not a valid UUID"):
        event_from_call(STREAM, call)


def test_unsupported_operations_are_refused_by_name() -> None:
    call = Call(type=Call.ACCEPT)
    call.accept.operations.add(type=mesos_pb2.Offer.Operation.GROW_VOLUME)
    with pytest.raises(BadMessage, match="GROW_VOLUME operations are not supported yet"):
        event_from_call(STREAM, call)


def test_an_invalid_operation_has_a_reason() -> None:
    call = Call(type=Call.ACCEPT)
    call.accept.operations.add(type=mesos_pb2.Offer.Operation.RESERVE)
    [step] = accepted_steps(call)
    assert step == InvalidOperation("RESERVE", "RESERVE names no resources")


def accepted_steps(call: Call) -> tuple[Step, ...]:
    event = event_from_call(STREAM, call)
    assert isinstance(event, ev.OffersAccepted)
    return event.launches


@settings(max_examples=300, deadline=None)
@given(st.binary(max_size=120))
def test_any_valid_message_is_decoded_or_refused(data: bytes) -> None:
    with contextlib.suppress(BadMessage, DecodeError):
        event_from_call(STREAM, Call.FromString(data))


def test_effects_become_scheduler_events() -> None:
    offer = Offer(OfferId("o1"), FRAMEWORK, AGENT, TWO_CORES, "h", 5051, (), "*")
    report = a_report(TaskState.RUNNING, 1, fence=4)

    def event(news: FrameworkEffect) -> scheduler_pb2.Event:
        return event_from_effect(news, heartbeat_s=5.0, master=MASTER)

    offers = event(fx.SendOffers(STREAM, (offer,)))
    assert [offer_from_proto(o) for o in offers.offers.offers] == [offer]
    update = event(fx.SendUpdate(STREAM, report)).update.status
    assert status_from_proto(update, FRAMEWORK, sequence=1, fence=4) == report
    assert update.executor_id.value == TASK
    confirmed = event(fx.ConfirmSubscription(STREAM, FRAMEWORK)).subscribed
    assert (confirmed.framework_id.value, confirmed.heartbeat_interval_seconds) == (FRAMEWORK, 5.0)
    assert event(fx.RescindOffer(STREAM, OfferId("o1"))).rescind.offer_id.value == "o1"
    assert event(fx.AnnounceAgentFailure(STREAM, AGENT)).failure.agent_id.value == AGENT
    assert event(fx.SendHeartbeat(STREAM)).type == scheduler_pb2.Event.HEARTBEAT
    assert error_event("why").error.message == "why"


def test_too_many_resources_are_refused_before_they_are_summed() -> None:
    task = task_info_to_proto(a_task())
    task.resources.extend([task.resources[0]] * 1_000)
    call = an_accept(task)
    create = call.accept.operations.add(type=mesos_pb2.Offer.Operation.CREATE).create
    create.volumes.extend([task.resources[0]] * 1_001)
    event = event_from_call(STREAM, call)
    assert isinstance(event, ev.OffersAccepted)
    [launch, operation] = event.launches
    assert isinstance(launch, InvalidTask)
    assert launch.error == "1002 resources or attributes are too many; 1000 are allowed"
    assert isinstance(operation, InvalidOperation)
    assert operation.error == "1001 resources or attributes are too many; 1000 are allowed"


def test_a_task_outside_of_a_group_cannot_have_a_command_and_an_executor() -> None:
    task = task_info_to_proto(a_task())
    task.executor.executor_id.value = "e"
    task.executor.command.value = "serve"
    event = event_from_call(STREAM, an_accept(task))
    assert isinstance(event, ev.OffersAccepted)
    [launch] = event.launches
    assert isinstance(launch, InvalidTask)
    assert "but not both" in launch.error
