"""Launches tasks with settings that few frameworks use, and notes which of them are refused."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from tests.conformance.against_mesos.a_framework import LABELS, Framework, a_task, amounts, launch
from tests.conformance.against_mesos.side import Side

_IMAGE: Final = "localhost/nothing"
_TRUE: Final = {"value": "true"}
_ENDS: Final = {"TASK_ERROR", "TASK_FINISHED", "TASK_FAILED", "TASK_LOST", "TASK_DROPPED"}


def _mesos(**fields: object) -> dict[str, Any]:
    return {"container": {"type": "MESOS", **fields}}


def _docker(**fields: object) -> dict[str, Any]:
    return {"container": {"type": "DOCKER", "docker": {"image": _IMAGE, **fields}}}


def _variable(**fields: object) -> dict[str, Any]:
    return {"command": {**_TRUE, "environment": {"variables": [{"name": "A", **fields}]}}}


def _executor(name: str, **fields: object) -> dict[str, Any]:
    """Return an executor that exits at once."""
    executor = {"executor_id": {"value": name}, "command": _TRUE, "resources": amounts(0.01, 32)}
    return {"executor": executor | fields}


_SECRET: Final = {"type": "VALUE", "value": {"data": "aGVsbG8="}}
_TCP: Final = {"type": "TCP", "tcp": {"port": 80}, "delay_seconds": 500}
_VOLUME: Final = {"container_path": "data", "host_path": "/tmp", "mode": "RO"}
SETTINGS: Final[Mapping[str, Mapping[str, Any]]] = {
    "network-labels": _mesos(network_infos=[{"labels": LABELS, "groups": ["some"]}]),
    "network-of-marathon": _mesos(network_infos=[{"name": "mesos-bridge", "ip_addresses": [{}]}]),
    "hostname": _mesos(hostname="mine"),
    "shared-cgroups": _mesos(linux_info={"share_cgroups": True}),
    "unconfined": _mesos(linux_info={"seccomp": {"unconfined": True}}),
    "shm-size": _mesos(linux_info={"ipc_mode": "PRIVATE", "shm_size": 16}),
    "volume-driver": _docker(volume_driver="local"),
    "label-of-marathon": _docker(parameters=[{"key": "label", "value": "MESOS_TASK_ID=a"}]),
    "two-health-checks": {"health_check": {**_TCP, "http": {"port": 80}, "command": _TRUE}},
    "two-checks": {"check": {**_TCP, "http": {"port": 80}}},
    "image-for-executor": _executor("given-image") | _docker(),
    "executor-with-labels": _executor(
        "labels", **_mesos(hostname="mine", network_infos=[{"labels": LABELS}])
    ),
    "invalid-secret": _variable(type="SECRET", value="a"),
    "invalid-value": _variable(value="a", secret=_SECRET),
    "unsupported-secret": _variable(type="SECRET", secret=_SECRET),
    "unsupported-executor-image": _executor("image", **_docker()),
    "unsupported-network": _mesos(network_infos=[{"name": "calico"}]),
    "unsupported-networks": _mesos(network_infos=[{"name": "host"}, {"name": "bridge"}]),
    "unsupported-address": _mesos(network_infos=[{"ip_addresses": [{"ip_address": "10.0.0.9"}]}]),
    "unsupported-profile": _mesos(linux_info={"seccomp": {"profile_name": "mine.json"}}),
    "unsupported-volume": _mesos(volumes=[_VOLUME]),
    "unsupported-driver": _docker(volume_driver="rexray"),
    "unsupported-check": _docker() | {"health_check": {"type": "COMMAND", "command": _TRUE}},
    "unsupported-port": {"health_check": {**_TCP, "tcp": {"port": 0}}},
    "unsupported-uri": {"command": {**_TRUE, "uris": [{"value": "hdfs://nowhere/file"}]}},
}


def try_settings(side: Side, _directory: Path) -> None:
    """What becomes of an accepted task depends on the machine, and is not compared."""
    framework = Framework(side, "demanding")
    offer = framework.offer()
    framework.call("SUPPRESS")
    small = {"resources": amounts(0.01, 32)}
    tasks = [
        a_task(name, offer, "" if "executor" in more else "true", **small) | {**more}
        for name, more in SETTINGS.items()
    ]
    framework.accept(offer, launch(*tasks))
    left = set(SETTINGS)
    while left:
        status = framework.next_status()
        name = status["task_id"]["value"]
        if status["state"] in _ENDS and name in left:
            left.remove(name)
            is_refused = status["state"] == "TASK_ERROR" and status["source"] == "SOURCE_MASTER"
            side.events[f"settings of a scheduler: {name}"] = [{"refused": is_refused}]
    framework.call("TEARDOWN")
    side.wait("/slave(1)/state", lambda state: not state["frameworks"])
