"""A valid input for each fuzz target."""

import json
from collections.abc import Mapping
from typing import Final

from dns.message import make_query

from tests.harness.agent.full_messages import FULL_HELLO, FULL_REPORT
from tests.harness.mesos.zookeeper_requests import set_watches
from trimast.agent.core.records import EpochSeen, records_to_bytes
from trimast.agent.launcher.journal_format import frame
from trimast.agent.server.link_codec import message_to_protos
from trimast.master.registry.command import Entry
from trimast.master.registry.epochs import ConfirmQuorum
from trimast.master.server.registry_codec import command_to_bytes
from trimast.mesos.codecs.resources import resources_to_proto
from trimast.mesos.recordio import to_record
from trimast.model.agent_link import StatusReports
from trimast.model.resource_syntax import resources_from_text
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2
from trimast.replication.config import PeerAddress
from trimast.replication.membership import Configuration, Member
from trimast.replication.storage import configuration_codec, entry, wal_format
from trimast.replication.transport import wire
from trimast.replication.transport.messages import Append, Envelope

RESOURCES: Final = "cpus:2.5;mem:1024;ports:[31000-32000,33000-33005];disks:{a,b}"


def a_json_call() -> bytes:
    task = {
        "name": "t",
        "task_id": {"value": "t"},
        "agent_id": {"value": "a"},
        "resources": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": "0.1"}}],
        "command": {"value": "true", "shell": "true"},
    }
    launch = {"type": "LAUNCH", "launch": {"task_infos": task}}
    accept = {"offer_ids": [{"value": "o"}], "operations": [launch]}
    call = {"type": "ACCEPT", "framework_id": {"value": "f"}, "accept": accept}
    return json.dumps(call).encode()


def a_call() -> bytes:
    call = scheduler_pb2.Call(type=scheduler_pb2.Call.ACKNOWLEDGE)
    call.framework_id.value = "f"
    call.acknowledge.agent_id.value = "a"
    call.acknowledge.task_id.value = "t"
    call.acknowledge.uuid = b"x" * 16
    return call.SerializeToString()


def an_offer() -> bytes:
    offer = mesos_pb2.Offer(hostname="h")
    offer.id.value = offer.framework_id.value = offer.agent_id.value = "x"
    for _ in range(2):
        offer.resources.extend(resources_to_proto(resources_from_text(RESOURCES)))
    return offer.SerializeToString()


def a_log_record() -> bytes:
    return wal_format.encode(
        wal_format.RecordKind.ENTRY,
        position=0,
        synced_position=0,
        index=2,
        term=1,
        payload=b"payload",
    )


MEMBERS: Final = Configuration(2, {"m1": Member("disk", PeerAddress("127.0.0.1", 5053))})
REPORTS: Final = StatusReports(FULL_HELLO.link_id, (FULL_REPORT,))
SOUND: Final[Mapping[str, bytes]] = {
    "json_scheduler_call": a_json_call(),
    "json_executor_call": b'{"type":"HEARTBEAT","executor_id":{"value":"e"}}',
    "json_master_call": b'{"type":"GET_STATE"}',
    "json_agent_call": b'{"type":"GET_CONTAINERS","get_containers":{"show_nested":"true"}}',
    "scheduler_call": a_call(),
    "agent_hello": next(message_to_protos(FULL_HELLO)).SerializeToString(),
    "agent_reports": next(message_to_protos(REPORTS)).SerializeToString(),
    "recordio": to_record(b"one") + to_record(b"") + to_record(b"three" * 9),
    "resources_text": RESOURCES.encode(),
    "resource_arithmetic": an_offer(),
    "raft_frame": wire.encode(Envelope(3, 7, Append(9, 4, 2, 3, ((b"\x01entry", 5, 3),)))),
    "log_record": a_log_record(),
    "log_entry": entry.pack([b"one", b"", b"three"]),
    "configuration": configuration_codec.encode(MEMBERS),
    "registry_command": command_to_bytes(Entry(1, 7, ConfirmQuorum())),
    "agent_journal": frame(records_to_bytes([EpochSeen(3)])) * 2,
    "agent_records": records_to_bytes([EpochSeen(3)]),
    "uri": b"https://example.org/a/b.tar.gz?x=1",
    "zookeeper_request": set_watches(1, ["/mesos/json.info_0000000001"], ["/x"], ["/mesos"]),
    "dns_query": make_query("_port0._tcp.web.trimast", "SRV", use_edns=0).to_wire(),
    "job": b'{"name":"j","command":"x {}","items":["a"],"cron":"1,2 * * * *","outputs":["*.[ch]"]}',
    "traefik_rule": b"(Host(`a.org`) || Host(`b.org`)) && !Path(`/a`, `/b` )",
    "log_lines": b"one\n\x1b[1;31merror\x1b[0m\n",
}
