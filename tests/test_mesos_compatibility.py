"""The tables of `docs/reference/mesos-compatibility.md` match the code."""

import asyncio
import re
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from prometheus_client import CollectorRegistry

from trimast.master.config import MasterConfig
from trimast.master.leader.presence import StreamId
from trimast.master.mesos.forwarder import CallForwarder
from trimast.master.mesos.master_info import MasterDescription
from trimast.master.mesos.operator_api import SUPPORTED
from trimast.master.mesos.operator_events import ClusterWatch
from trimast.master.mesos.routes import MesosEndpoints
from trimast.master.mesos.scheduler_codec import event_from_call
from trimast.master.metrics.counters import MasterMetrics
from trimast.master.registry.state import RegistryState
from trimast.master.server.health import MasterHealth, add_health_routes
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.operator_requests import OperatorRequests
from trimast.master.server.peers import MasterAddress, PeerDirectory
from trimast.master.server.streams import Streams
from trimast.model.ids import MasterId
from trimast.net.grpc.messages import BadMessage
from trimast.process.event_loop import Throttle
from trimast.protos.mesos.v1.master import master_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2
from trimast.replication.membership import BLANK

DOCS = Path(__file__).parent.parent / "docs"
_SECTION = re.compile(r"^## (.*)$", re.M)
_ROW = re.compile(r"^\| `([^`]+)` \| (\w+) \|", re.M)
APIS = ("/api/v1", "/api/v1/scheduler")
OURS = "/ready"


def table(section: str) -> dict[str, str]:
    """The first two columns of the table."""
    text = (DOCS / "reference/mesos-compatibility.md").read_text(encoding="utf-8")
    parts = _SECTION.split(text)
    [body] = [
        body for title, body in zip(parts[1::2], parts[2::2], strict=True) if section in title
    ]
    return dict(_ROW.findall(body))


def state_of(kind: scheduler_pb2.Call.Type.ValueType) -> str:
    """The result of a call with only the required fields."""
    call = scheduler_pb2.Call(type=kind)
    name = scheduler_pb2.Call.Type.Name(kind).lower()
    if name in call.DESCRIPTOR.fields_by_name:
        fill(getattr(call, name))
    try:
        event = event_from_call(StreamId(1), call)
    except BadMessage as error:
        return "no" if "not supported yet" in str(error) else "yes"
    return "taken" if event is None else "yes"


def fill(message: Any) -> None:
    message.SetInParent()
    for field in message.DESCRIPTOR.fields:
        if field.is_required and field.message_type is not None:
            fill(getattr(message, field.name))
        elif field.is_required:
            is_text = field.cpp_type == field.CPPTYPE_STRING and field.type != field.TYPE_BYTES
            setattr(message, field.name, "x" if is_text else b"x" * 16)


def test_every_call_of_schedulers_is_in_the_table_as_it_is() -> None:
    kinds = scheduler_pb2.Call.Type
    found = {name: state_of(number) for name, number in kinds.items() if name != "UNKNOWN"}
    assert table("The scheduler API") == found


def test_every_call_of_operators_is_in_the_table_as_it_is() -> None:
    kinds = master_pb2.Call.Type
    found = {
        name: "yes" if number in SUPPORTED else "no"
        for name, number in kinds.items()
        if name != "UNKNOWN"
    }
    assert table("The operators' API") == found


def test_every_path_is_in_the_table_and_no_other() -> None:
    listed = table("Older endpoints of masters")
    found = asyncio.run(mounted())
    assert set(listed) == found - {*APIS, OURS}


async def mounted() -> set[str]:
    """The endpoints without their optional prefixes and suffixes."""
    nobody: Any = None
    directory = PeerDirectory(
        MasterId("m1"), {MasterId("m1"): MasterAddress("", "", "")}, lambda: BLANK
    )
    leader_check = LeaderCheck(nobody, directory, nobody)
    prometheus = CollectorRegistry()
    app = web.Application()
    MesosEndpoints(
        leader_check,
        MasterDescription(MasterConfig(data_dir=Path("x")), directory, 0.0),
        Streams(),
        OperatorRequests(),
        ClusterWatch(lambda: None, prometheus),
        MasterMetrics(prometheus, RegistryState()),
        prometheus,
        nobody,
        Throttle(),
        CallForwarder(leader_check, nobody, Throttle(), prometheus),
    ).mount(app)
    add_health_routes(app, MasterHealth(leader_check, list, nobody, nobody), nobody)
    paths = {resource.canonical for resource in app.router.resources()}
    return {
        path
        for path in paths
        if "{" not in path and not path.startswith("/master") and not path.endswith((".json", "/"))
    }


@pytest.mark.parametrize(
    "page", ["reference/mesos-migration.md", "reference/mesos-compatibility.md"]
)
def test_every_flag_that_is_named_is_one(page: str) -> None:
    """Every flag in the column for Trimast exists."""
    text = (DOCS / page).read_text(encoding="utf-8")
    flags = set(re.findall(r"^\| [^|]*\| `--([a-z0-9-]+)`", text, re.M))
    known = {name.replace("_", "-") for name in MasterConfig.__dataclass_fields__}
    agent = (DOCS.parent / "agent" / "config.py").read_text(encoding="utf-8")
    known |= {name.replace("_", "-") for name in re.findall(r"^    (\w+): ", agent, re.M)}
    assert flags <= known, flags - known
