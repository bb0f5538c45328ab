"""The manifests are valid, and agree with each other."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml

DIRECTORY = Path(__file__).parents[2] / "deploy" / "kubernetes"
MANIFESTS = sorted(set(DIRECTORY.glob("*.yaml")) - {DIRECTORY / "kustomization.yaml"})


def documents() -> list[dict[str, Any]]:
    return [each for path in MANIFESTS for each in yaml.safe_load_all(path.read_text("utf-8"))]


def test_the_manifests_follow_the_schema_of_kubernetes() -> None:
    validate = Path(sys.executable).with_name("kubernetes-validate")
    done = subprocess.run(
        [validate, "--strict", *MANIFESTS], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_all_manifests_are_applied() -> None:
    kustomization = yaml.safe_load((DIRECTORY / "kustomization.yaml").read_text("utf-8"))
    assert sorted(kustomization["resources"]) == [path.name for path in MANIFESTS]


def test_the_optional_monitor_scrapes_every_pod_with_the_labels_of_the_alerts() -> None:
    component = yaml.safe_load((DIRECTORY / "monitoring" / "kustomization.yaml").read_text("utf-8"))
    assert component["kind"] == "Component"
    [path] = (DIRECTORY / "monitoring" / name for name in component["resources"])
    monitor, policy = yaml.safe_load_all(path.read_text("utf-8"))
    wanted = monitor["spec"]["selector"]["matchLabels"].items()
    [endpoint] = monitor["spec"]["podMetricsEndpoints"]
    for each in filter(is_workload, documents()):
        pod = each["spec"]["template"]
        assert wanted <= pod["metadata"]["labels"].items()
        assert monitor["spec"]["jobLabel"] in pod["metadata"]["labels"]
        [container] = pod["spec"]["containers"]
        assert endpoint["port"] in {port["name"] for port in container["ports"]}
    labels = {rule["targetLabel"] for rule in endpoint["relabelings"]}
    assert labels == {"cluster", "instance", "role"}
    assert policy["spec"]["podSelector"] == monitor["spec"]["selector"]


def test_every_replica_is_a_master() -> None:
    [masters] = (each for each in documents() if each["kind"] == "StatefulSet")
    spec = masters["spec"]
    pod = spec["template"]["spec"]
    settings = {each["name"]: each.get("value", "") for each in pod["containers"][0]["env"]}
    names = {f"{masters['metadata']['name']}-{number}" for number in range(spec["replicas"])}
    assert {peer.partition("=")[0] for peer in settings["TRIMAST_PEERS"].split(",")} == names


def test_every_selector_finds_pods() -> None:
    found = documents()
    pods = [each["spec"]["template"]["metadata"]["labels"] for each in found if is_workload(each)]
    for each in found:
        selector = each["spec"].get("selector") or each["spec"]["podSelector"]
        wanted = selector.get("matchLabels", selector).items()
        assert any(wanted <= labels.items() for labels in pods), each["metadata"]["name"]


def is_workload(document: dict[str, Any]) -> bool:
    return document["kind"] in {"StatefulSet", "DaemonSet"}
