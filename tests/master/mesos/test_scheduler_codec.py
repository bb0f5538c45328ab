"""Conversion between scheduler calls and the leader's events and effects."""

import contextlib
import math
from collections.abc import Callable

import pytest
from google.protobuf.message import DecodeError
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    FRAMEWORK,
    STREAM,
    TASK,
    TWO_CORES,
    a_report,
    a_task,
)
from trimast.master.leader import effects as fx
from trimast.master.leader import events as ev
from trimast.master.leader.steps import InvalidGroup, InvalidOperation, InvalidTask, Step, TaskGroup
from trimast.master.mesos.scheduler_codec import (
    FRAMEWORK_BYTES_MAX,
    NAMED_ROLES_MAX,
    RECONCILED_MAX,
    STEPS_MAX,
    TASK_BYTES_MAX,
    FrameworkEffect,
    error_event,
    event_from_call,
    event_from_effect,
    group_from_proto,
)
from trimast.mesos.codecs.offers import offer_from_proto
from trimast.mesos.codecs.statuses import status_from_proto
from trimast.mesos.codecs.tasks import task_info_to_proto
from trimast.model.framework import REFUSE_DEFAULT_MS, REFUSE_MAX_MS, Offer
from trimast.model.ids import OfferId, TaskId
from trimast.model.task import ExecutorKind
from trimast.model.task_lifecycle import TaskState
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2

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


def test_a_call_with_too_many_roles_is_refused() -> None:
    roles = ["*"] * (NAMED_ROLES_MAX + 1)
    info = mesos_pb2.FrameworkInfo(user="alice", name="crawler")
    subscribe = Call.Subscribe(framework_info=info, suppressed_roles=roles)
    for call in (
        Call(type=Call.SUBSCRIBE, subscribe=subscribe),
        Call(type=Call.SUPPRESS, suppress=Call.Suppress(roles=roles)),
        Call(type=Call.REVIVE, revive=Call.Revive(roles=roles)),
    ):
        with pytest.raises(BadMessage, match="names at most 20000 roles"):
            event_from_call(STREAM, call)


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
    assert status_from_proto(update, FRAMEWORK) == replace(report, sequence=0, fence=0)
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
    assert launch.error == "too many resources or attributes: 1002; at most 1000 are allowed"
    assert isinstance(operation, InvalidOperation)
    assert operation.error == "too many resources or attributes: 1001; at most 1000 are allowed"


def test_a_task_outside_of_a_group_cannot_have_a_command_and_an_executor() -> None:
    task = task_info_to_proto(a_task())
    task.executor.executor_id.value = "e"
    task.executor.command.value = "serve"
    event = event_from_call(STREAM, an_accept(task))
    assert isinstance(event, ev.OffersAccepted)
    [launch] = event.launches
    assert isinstance(launch, InvalidTask)
    assert "but not both" in launch.error


Group = mesos_pb2.Offer.Operation.LaunchGroup


def a_group() -> Group:
    message = Group()
    message.executor.type = mesos_pb2.ExecutorInfo.DEFAULT
    message.executor.executor_id.value = "g"
    for name in ("a", "b"):
        message.task_group.tasks.append(task_info_to_proto(a_task(TaskId(name))))
    return message


def in_a_network_of_its_own(task: mesos_pb2.TaskInfo) -> None:
    task.container.type = mesos_pb2.ContainerInfo.MESOS
    task.container.network_infos.add(name="none")
    task.check.type = mesos_pb2.CheckInfo.TCP
    task.check.tcp.port = 80


def test_all_tasks_of_a_group_have_its_executor() -> None:
    group = group_from_proto(a_group())
    assert isinstance(group, TaskGroup)
    assert [(t.task_id, t.executor and t.executor.executor_id) for t in group.tasks] == [
        ("a", "g"),
        ("b", "g"),
    ]


@pytest.mark.parametrize(
    ("change", "fault"),
    [
        (lambda g: g.executor.ClearField("type"), "'ExecutorInfo.type' must be set"),
        (lambda g: setattr(g.executor, "type", 2), "'ExecutorInfo.command' must be set"),
        (lambda g: setattr(g.executor.command, "value", "x"), "must not be set for 'DEFAULT'"),
        (lambda g: setattr(g.executor.executor_id, "value", "a"), "has the ID of its executor"),
        (
            lambda g: setattr(g.task_group.tasks[1].task_id, "value", "a"),
            "Task group has duplicate task IDs",
        ),
        (lambda g: g.task_group.tasks[1].ClearField("command"), "but not both"),
        (lambda g: in_a_network_of_its_own(g.task_group.tasks[1]), "cannot be checked by"),
        (
            lambda g: setattr(g.task_group.tasks[1].executor.executor_id, "value", "x"),
            "is different from executor 'g' of its group",
        ),
    ],
)
def test_invalid_groups_have_a_reason(change: Callable[[Group], object], fault: str) -> None:
    message = a_group()
    change(message)
    group = group_from_proto(message)
    assert isinstance(group, InvalidGroup)
    assert fault in group.error
    assert len(group.task_ids) == 2


def test_an_empty_group_is_refused() -> None:
    message = a_group()
    del message.task_group.tasks[:]
    assert group_from_proto(message) == InvalidGroup((), "Task group cannot be empty")


def of_its_own() -> Group:
    message = a_group()
    message.executor.type = mesos_pb2.ExecutorInfo.CUSTOM
    message.executor.command.value = "serve"
    for task in message.task_group.tasks:
        task.ClearField("command")
    return message


def test_custom_executors_can_run_groups() -> None:
    group = group_from_proto(of_its_own())
    assert isinstance(group, TaskGroup)
    assert {task.executor and task.executor.kind for task in group.tasks} == {ExecutorKind.CUSTOM}


def test_tasks_of_custom_executors_may_have_a_command() -> None:
    message = of_its_own()
    message.task_group.tasks[0].command.value = "true"
    group = group_from_proto(message)
    assert isinstance(group, TaskGroup)
    assert [task.command.value for task in group.tasks] == ["true", ""]


Operation = mesos_pb2.Offer.Operation


@pytest.mark.parametrize("kind", ["subscribe", "update_framework"])
def test_frameworks_with_large_descriptions_are_refused(kind: str) -> None:
    call = Call(type=Call.Type.Value(kind.upper()))
    info = getattr(call, kind).framework_info
    info.name, info.user = "n", "u"
    info.labels.labels.add(key="k", value="x" * (FRAMEWORK_BYTES_MAX - 100))
    assert event_from_call(STREAM, call) is not None
    info.labels.labels.add(key="k", value="x" * 100)
    with pytest.raises(BadMessage, match=r"'FrameworkInfo' has \d+ bytes, and 65536 are allowed"):
        event_from_call(STREAM, call)


def test_tasks_with_large_descriptions_are_refused() -> None:
    useful, large, labelled, numbered = (task_info_to_proto(a_task()) for _ in range(4))
    useful.data = b"x" * (TASK_BYTES_MAX - 1_000)
    large.data = b"x" * TASK_BYTES_MAX
    labelled.labels.labels.add(key="k", value="x" * 65_536)
    numbered.health_check.http.port = 80
    numbered.health_check.http.statuses.extend(range(1_001))
    call = Call(type=Call.ACCEPT)
    launch = call.accept.operations.add(type=Operation.LAUNCH).launch
    launch.task_infos.extend([useful, large, labelled, numbered])
    group = call.accept.operations.add(type=Operation.LAUNCH_GROUP).launch_group
    group.executor.type = mesos_pb2.ExecutorInfo.DEFAULT
    group.executor.executor_id.value = "e"
    group.task_group.tasks.append(large)
    event = event_from_call(STREAM, call)
    assert isinstance(event, ev.OffersAccepted)
    accepted, *refused = event.launches
    assert not isinstance(accepted, InvalidTask)
    faults = [each.error for each in refused if isinstance(each, InvalidTask | InvalidGroup)]
    assert ["'TaskInfo' has" in fault for fault in faults] == [True, False, False, True]
    assert faults[1].startswith("'TaskInfo.labels' has 6")
    assert faults[2] == "'HealthCheck.http' has 1001 statuses, and 1000 are allowed"
