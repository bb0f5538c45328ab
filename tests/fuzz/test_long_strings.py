"""Long strings in Mesos calls are refused before the leader handles them, with short errors."""

import asyncio
from collections.abc import Callable
from typing import Any, NoReturn, cast

import pytest

from tests.fuzz.end_to_end.scheduler_calls import add_reserved_disk, add_volume
from tests.harness.leader.led_cluster import STREAM, LedCluster, a_cluster_with_agent_and_framework
from trimast.master.leader import effects as fx
from trimast.master.leader import events as ev
from trimast.master.mesos.operator_commands import UNKNOWN_FRAMEWORK, OperatorCommands
from trimast.master.mesos.scheduler_codec import event_from_call
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.operator_requests import OperatorRequests
from trimast.mesos.calls import Refusal
from trimast.mesos.codecs.resources import resources_from_proto
from trimast.model.operation import Operation
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.master.master_pb2 import Call
from trimast.protos.mesos.v1.scheduler import scheduler_pb2

LONG = "é" * 600_000


class NoRequests(OperatorRequests):
    async def execute(self, _leader: ActiveLeader, _event: Callable[[int], Any]) -> NoReturn:
        raise AssertionError("The call has reached the leader.")


def error_of(call: Call) -> str:
    leader = cast(ActiveLeader, LedCluster().leader)
    with pytest.raises(Refusal) as refusal:
        asyncio.run(OperatorCommands(NoRequests()).execute(leader, call))
    error = str(refusal.value)
    assert len(error) <= 2_000
    return error


def a_volume(volume_id: str = "v", path: str = "v", principal: str = "p") -> mesos_pb2.Resource:
    volumes = Call.CreateVolumes().volumes
    add_reserved_disk(volumes)
    [volume] = volumes
    add_volume(volume)
    volume.disk.persistence.id = volume_id
    volume.disk.volume.container_path = path
    volume.reservations[0].principal = principal
    return volume


def create_as_operator(*volumes: mesos_pb2.Resource) -> Call:
    return Call(type=Call.CREATE_VOLUMES, create_volumes=Call.CreateVolumes(volumes=volumes))


def create_as_framework(*volumes: mesos_pb2.Resource) -> scheduler_pb2.Call:
    call = scheduler_pb2.Call(type=scheduler_pb2.Call.ACCEPT)
    for volume in volumes:
        operation = call.accept.operations.add(type=mesos_pb2.Offer.Operation.CREATE)
        operation.create.volumes.append(volume)
    return call


def test_the_id_and_path_of_a_volume_are_limited() -> None:
    assert "at most 255 characters" in error_of(create_as_operator(a_volume(volume_id=LONG)))
    assert "at most 1024 characters" in error_of(create_as_operator(a_volume(path=LONG)))


def test_the_names_of_all_resources_in_a_call_share_a_limit() -> None:
    volumes = [a_volume(principal=LONG[:9_000])] * 5
    with pytest.raises(BadMessage, match="262144 are allowed"):
        event_from_call(STREAM, create_as_framework(*volumes))
    volumes = [a_volume(str(number), principal=LONG[:9_000]) for number in range(5)]
    assert "262144 are allowed" in error_of(create_as_operator(*volumes))


def test_the_longest_valid_volume_fits_into_a_call() -> None:
    volume = a_volume("🎈" * 255, "🎈" * 1_024, "🎈" * 9_999)
    event = event_from_call(STREAM, create_as_framework(volume))
    assert isinstance(event, ev.OffersAccepted)
    assert isinstance(event.launches[0], Operation)


def test_the_length_of_a_role_is_checked_before_its_characters() -> None:
    call = Call(type=Call.UPDATE_WEIGHTS)
    call.update_weights.weight_infos.add(role=f"{LONG} ", weight=1)
    assert error_of(call).endswith("has more than 255 characters")


def test_long_strings_of_operators_do_not_reach_the_log() -> None:
    call = Call(type=Call.TEARDOWN)
    call.teardown.framework_id.value = LONG
    assert error_of(call) == UNKNOWN_FRAMEWORK
    call = Call(type=Call.UPDATE_QUOTA)
    call.update_quota.quota_configs.add(role="db").limits[LONG].value = 1
    assert "262144 are allowed" in error_of(call)


def test_an_error_that_quotes_a_long_string_keeps_its_reason() -> None:
    call = Call(type=Call.REMOVE_QUOTA, remove_quota=Call.RemoveQuota(role=LONG))
    assert error_of(call).endswith("has no quota set")
    with pytest.raises(BadMessage, match="must be SCALAR") as error:
        resources_from_proto([mesos_pb2.Resource(name=LONG, type=mesos_pb2.Value.TEXT)])
    assert len(str(error.value)) == 2_000


def test_the_status_of_a_failed_operation_is_short() -> None:
    cluster = a_cluster_with_agent_and_framework()
    call = create_as_framework(a_volume(principal=LONG[:9_000]))
    call.accept.operations[0].id.value = "create"
    call.accept.offer_ids.add(value=cluster.next_offer().offer_id)
    event = event_from_call(STREAM, call)
    assert event is not None
    [sent] = [e for e in cluster.feed(event) if isinstance(e, fx.SendOperationUpdate)]
    assert len(sent.update.message) == 2_000
