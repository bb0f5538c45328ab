"""Inputs on which a careless parser needs more than linear time."""

import json
from collections.abc import Iterator
from typing import Any, Final

from trimast.protos.mesos.v1 import mesos_pb2

NAMES: Final = [f"n{number}" for number in range(30_000)]
COSTLY_JOBS: Final[list[tuple[dict[str, Any], str]]] = [
    ({"ports": 1, "resources": "ports:[1-100000]"}, "resources: .* 65535 ports"),
    ({"resources": dict.fromkeys(NAMES, 1)}, "resources: .* 1000 amounts"),
    ({"resources": "disk:1e999999"}, "resources: disk is not a number"),
    ({"command": "{}" * 3_000, "items": ["x" * 3_000]}, "items: .* limit of 2097152"),
    ({"command": "{}", "output": "%a", "items": ["{}" * 3_000]}, "items: .* limit of 2097152"),
    ({"after": NAMES, "input_from": [f"x{name}" for name in NAMES]}, "after: .* 100 jobs"),
    ({"env": dict.fromkeys(NAMES, ""), "count": 40}, "env: .* at most 5000 variables"),
    ({"labels": dict.fromkeys(NAMES, ""), "service": True}, "env: .* 1000 variables and label"),
    ({"command": "{}" * 6_000, "items": ["x"] * 200}, "command: .* 200 placeholders"),
    ({"command": NAMES, "count": 500}, "command: .* 2000 arguments"),
    ({"secrets": NAMES}, "secrets: .* 32 items"),
    ({"constraints": NAMES}, "constraints: at most 1000"),
    ({"cron": "1," * 300 + "1 * * * *"}, "cron: .* 500 characters"),
    ({"outputs": ["[a-z]" * 17]}, "outputs: .* 16 character classes"),
]
"""The fields of each job, and a pattern for the error with which it is refused."""


def describe_job(fields: dict[str, Any]) -> str:
    return json.dumps({"name": "job", "command": "true", **fields})


def create_container(*, volume_count: int) -> mesos_pb2.ContainerInfo:
    container = mesos_pb2.ContainerInfo(type=mesos_pb2.ContainerInfo.DOCKER)
    container.docker.image = "alpine"
    for number in range(volume_count):
        volume = container.volumes.add(container_path=f"/{number}", mode=mesos_pb2.Volume.RW)
        volume.source.type = mesos_pb2.Volume.Source.DOCKER_VOLUME
        volume.source.docker_volume.name = "data"
    return container


def repeat_parts(example: bytes) -> Iterator[bytes]:
    """Yield variants of an example with a long repetition, which random changes rarely produce."""
    for length in (1, 2, 4, 6):
        for begin in range(0, len(example), 1 + len(example) // 60):
            repeated = example[begin : begin + length] * (60_000 // length)
            yield example[:begin] + repeated + example[begin:]
