"""Tasks of jobs, as agents get them."""

import pytest

from trimast.model.container import PortMapping
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.info import InstanceId, run_info, task_id_of, task_of
from trimast.model.jobs.parser import job_from_fields


@pytest.mark.parametrize("image", ["", "alpine"])
def test_ports_are_the_same_inside_and_outside_of_a_bridge(image: str) -> None:
    job = job_from_fields(
        {"name": "web", "command": "x", "ports": 1, "network": "bridge", "image": image}
    )
    task = run_info(job, 0, 0, task_of(job, 0, 0, AgentId("a"), (31_000,)))
    assert ("PORT", "31000") in task.command.environment
    assert task.container is not None
    both = tuple(PortMapping(31_000, 31_000, protocol) for protocol in ("tcp", "udp"))
    assert task.container.port_mappings == both


def test_an_instance_id_is_parsed_from_its_task_id() -> None:
    name = JobName("nightly.v2@02:00Z")
    assert InstanceId.parse(task_id_of(name, 7, 3)) == InstanceId(name, 7, 3)
