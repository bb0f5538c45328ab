"""A map has as many instances as can run at once."""

from typing import Any

import pytest

from trimast.jobs.calls.worker_count import WORKERS_WITHOUT_AGENTS, choose_worker_count
from trimast.model.jobs.spec import JobSpec
from trimast.model.resources import NOTHING
from trimast.model.specs import load_spec

IDLE = str(NOTHING)


@pytest.mark.parametrize(
    ("fields", "used", "expected"),
    [
        ({}, IDLE, 16),
        ({"cpus": 5}, IDLE, 2),
        ({"gpus": 1}, IDLE, 4),
        ({"memory": "5G"}, IDLE, 6),
        ({"max_parallel": 3}, IDLE, 3),
        ({"max_per_agent": 1}, IDLE, 2),
        ({}, "cpus:0.1", 14),
        ({}, "cpus:7", 16),
        ({}, "cpus:9", 16),
        ({"gpus": 8}, IDLE, WORKERS_WITHOUT_AGENTS),
        ({"gpus": 8, "max_parallel": 50}, IDLE, 50),
    ],
)
def test_the_count_follows_the_scarcest_resource(
    fields: dict[str, Any], used: str, expected: int
) -> None:
    agents: Any = [
        {"state": state, "resources": "cpus:8;mem:16000;gpus:2", "used": used}
        for state in ("active", "disconnected", "unreachable", "draining")
    ]
    spec = load_spec(JobSpec, {"command": "true", "cpus": 1, **fields})
    assert choose_worker_count(spec, agents) == expected
