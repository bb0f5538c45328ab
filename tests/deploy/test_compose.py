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


def services_that_run(command: str) -> set[str]:
    found = services().items()
    return {name for name, each in found if command in " ".join(each.get("command", ()))}


def test_prometheus_scrapes_every_master_and_agent() -> None:
    targets = json.loads((DIRECTORY / "targets.json").read_text("utf-8"))
    scraped = {target for each in targets for target in each["targets"]}
    masters = {f"{name}:5050" for name in services_that_run("master run")}
    assert scraped == masters | {f"{name}:5051" for name in services_that_run("agent run")}


def test_each_credential_is_mounted_only_by_its_owners() -> None:
    mounts = {
        name: {volume.partition(":")[0] for volume in service.get("volumes", ())}
        for name, service in services().items()
    }
    credentials = mounts.pop("identities") - {"./provision.sh"}
    assert {each: {name for name in mounts if each in mounts[name]} for each in credentials} == {
        **{f"identity-{name}": {name} for name in services_that_run("master run")},
        "agent-token": services_that_run("agent run"),
        "identity-viewer": {"web", "prometheus"},
    }


def test_prometheus_sends_alerts_to_the_alertmanager() -> None:
    configuration = yaml.safe_load((DIRECTORY / "prometheus.yml").read_text("utf-8"))
    [receiver] = configuration["alerting"]["alertmanagers"]
    assert receiver["static_configs"] == [{"targets": ["alertmanager:9093"]}]
    assert "alertmanager" in services()


def test_mounted_files_exist() -> None:
    volumes = [volume for service in services().values() for volume in service.get("volumes", ())]
    mounted = [volume.partition(":")[0] for volume in volumes if volume.startswith(".")]
    assert mounted
    assert [path for path in mounted if not (DIRECTORY / path).exists()] == []


def test_ports_are_open_on_loopback_only() -> None:
    ports = [port for service in services().values() for port in service.get("ports", ())]
    assert len(ports) == 7
    assert all(port.startswith("127.0.0.1:") for port in ports)
