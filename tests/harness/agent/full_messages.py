"""A hello, a status report and a checkpoint that use all of their fields."""

from typing import Final

from msgspec.structs import replace

from tests.harness.agent.one_agent import AGENT, FINISHED, INFO, LINK
from trimast.model.agent import BrokenGpu
from trimast.model.agent_link import Hello
from trimast.model.attributes import Attribute
from trimast.model.checks import CheckResult, ProbeKind
from trimast.model.ids import ExecutorId, JobName
from trimast.model.jobs.checkpoints import CheckpointHolder, CheckpointId, CheckpointSource
from trimast.model.jobs.results import Upload
from trimast.model.resource_syntax import resources_from_text
from trimast.model.resources import Resources
from trimast.model.status_update import CallCounts, RunSummary, StatusReason

_RESOURCES: Final = resources_from_text("cpus:1;mem:64;ports:[1000-1010];zones:{a,b}")
FULL_HELLO: Final = Hello(
    link_id=LINK,
    agent_id=AGENT,
    info=replace(INFO, resources=_RESOURCES, attributes=(Attribute("rack", "r1"),)),
    digest=b"digest",
    epoch_seen=3,
    is_short_of_space=True,
    can_bridge=True,
    broken_gpus=(BrokenGpu("0", "too hot"),),
    volume_roots=("/srv",),
    moved_from="first",
    can_be_node=True,
    has_shared_mounts=True,
    cluster_uuid="blue",
    job_volumes=("data+0+7+ann",),
    stall="its disk hangs",
)
FULL_REPORT: Final = replace(
    FINISHED,
    reason=StatusReason.CONTAINER_LIMITATION_DISK,
    signal=9,
    executor_id=ExecutorId("x"),
    healthy=False,
    data=b"\x00\xff",
    labels=(("k", "v"),),
    check=CheckResult(ProbeKind.HTTP, status_code=500),
    limitation=Resources.of({"disk(db)[v,data]": 64_000}),
    is_paused=True,
    summary=RunSummary(1, 2, 3, "error", upload=Upload.STORED, calls=CallCounts(4, 5)),
)
FULL_SOURCE: Final = CheckpointSource(
    id=CheckpointId(JobName("train"), 7, 1, 2, 9),
    digest=b"digest",
    size_bytes=5,
    holders=(CheckpointHolder("a1", "host:5051", "ab"),),
    store="s3://bucket",
    prefix="ann/train",
)
