"""The compose project agrees with the files that it mounts."""

import json
from pathlib import Path
from typing import Any

import yaml

DIRECTORY = Path(__file__).parents[2] / "deploy" / "compose"


def services() -> dict[str, Any]:
    found: dict[str, Any] = yaml.safe_load((DIRECTORY / "compose.yaml").read_text("utf-8"))[
        "services"
    ]
    return found


def test_prometheus_scrapes_every_master_and_agent() -> None:
    targets = json.loads((DIRECTORY / "targets.json").read_text("utf-8"))
    scraped = {target for each in targets for target in each["targets"]}
    ports = {"master": 5050, "agent": 5051}
    members = {name: ports.get(each.get("command", [""])[0]) for name, each in services().items()}
    assert scraped == {f"{name}:{port}" for name, port in members.items() if port is not None}


def test_mounted_files_exist() -> None:
    volumes = [volume for service in services().values() for volume in service.get("volumes", ())]
    mounted = [volume.partition(":")[0] for volume in volumes if volume.startswith(".")]
    assert mounted
    assert [path for path in mounted if not (DIRECTORY / path).exists()] == []


def test_ports_are_open_on_loopback_only() -> None:
    ports = [port for service in services().values() for port in service.get("ports", ())]
    assert len(ports) == 6
    assert all(port.startswith("127.0.0.1:") for port in ports)
