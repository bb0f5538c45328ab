"""The rules that masters and agents apply to the task of an instance."""

from typing import Any

import pytest
from msgspec.structs import replace

from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.container import TERMINAL_SIDE_MAX, ContainerInfo, ImageInfo, PortMapping, Volume
from trimast.model.jobs.launch_rules import check_launch
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.process_options import DEFAULT_OPTIONS, ProcessOptions
from trimast.model.resources import SCALAR_MILLI_MAX

BY_COMMAND = HealthCheck(Check(Probe(ProbeKind.COMMAND, CommandInfo("true"))))
IMAGE = ContainerInfo(image=ImageInfo("alpine"))


def check_task_with(options: ProcessOptions = DEFAULT_OPTIONS, **changes: Any) -> None:
    job = job_from_fields({"name": "job", "command": "true", "cpus": 0.1})
    check_launch(replace(job.run.template, **changes), options)


@pytest.mark.parametrize(
    "changes",
    [
        {"command": CommandInfo("", shell=False), "container": IMAGE},
        {"health_check": BY_COMMAND, "container": ContainerInfo()},
        {"limits": (("cpus", 100),)},
        {"limits": (("mem", SCALAR_MILLI_MAX),)},
        {"container": ContainerInfo(port_mappings=(PortMapping(1, 65_535),))},
        {"container": ContainerInfo(terminal=(24, TERMINAL_SIDE_MAX))},
        {"check": Check(Probe(ProbeKind.TCP, port=80))},
        {"check": Check(Probe(ProbeKind.HTTP, port=80, path="/ready"))},
    ],
)
def test_a_task_that_can_run_is_accepted(changes: dict[str, Any]) -> None:
    check_task_with(**changes)


@pytest.mark.parametrize(
    ("changes", "field"),
    [
        ({"command": CommandInfo("", shell=False)}, "command"),
        ({"health_check": BY_COMMAND, "container": IMAGE}, "health.command"),
        ({"container": ContainerInfo(image=ImageInfo("Alpine"))}, "image"),
        ({"command": CommandInfo(""), "container": IMAGE}, "command"),
        ({"limits": (("mem", SCALAR_MILLI_MAX + 1),)}, "resources"),
        ({"container": ContainerInfo(port_mappings=(PortMapping(0, 80),))}, "publish"),
        ({"container": ContainerInfo(port_mappings=(PortMapping(80, 65_536),))}, "publish"),
        ({"container": ContainerInfo(terminal=(24, TERMINAL_SIDE_MAX + 1))}, "terminal"),
        ({"check": Check(Probe(ProbeKind.TCP, port=0))}, "health.port"),
        ({"check": Check(Probe(ProbeKind.HTTP, port=80, path="ready"))}, "health.http"),
    ],
)
def test_an_error_names_the_field(changes: dict[str, Any], field: str) -> None:
    with pytest.raises(ValueError, match=f"^{field}: "):
        check_task_with(**changes)


@pytest.mark.parametrize("path", ["", "/", "/a/../b", "/a\n", "/a,b"])
def test_a_volume_needs_a_plain_path(path: str) -> None:
    image = ImageInfo("alpine", volumes=(Volume("/data", path),))
    with pytest.raises(ValueError, match="volumes: a volume must have a host_path"):
        check_task_with(container=ContainerInfo(image=image))


def test_the_options_are_checked_with_the_task() -> None:
    with pytest.raises(ValueError, match="kill_signal: must be one of"):
        check_task_with(ProcessOptions(kill_signal="SIGSTOP"))
