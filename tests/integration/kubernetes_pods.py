"""Makes Pods for podman from the StatefulSet of the masters, as Kubernetes would.

podman 4 knows no StatefulSets, expands no variables, and runs probes only with systemd.
"""

from pathlib import Path
from typing import Any

import yaml

MANIFEST = Path(__file__).parents[2] / "deploy" / "kubernetes" / "masters.yaml"


def master_pods(*, image: str, masters: Path) -> tuple[list[str], str]:
    """
    Args:
        masters: directory that takes the place of the secret.

    Returns:
        the names of the Pods, and their YAML.
    """
    documents = yaml.safe_load_all(MANIFEST.read_text(encoding="utf-8"))
    found = next(each for each in documents if each["kind"] == "StatefulSet")
    names = [f"{found['metadata']['name']}-{n}" for n in range(found["spec"]["replicas"])]
    template = yaml.safe_dump(found["spec"]["template"])
    pods = [_pod(template, name, image, masters) for name in names]
    return names, yaml.safe_dump_all(pods)


def _pod(template: str, name: str, image: str, masters: Path) -> dict[str, Any]:
    text = template.replace("$(TRIMAST_ID)", name).replace(".trimast-masters", "")
    pod: dict[str, Any] = {"apiVersion": "v1", "kind": "Pod", **yaml.safe_load(text)}
    pod["metadata"]["name"] = name
    spec = pod["spec"]
    del spec["topologySpreadConstraints"]
    spec["volumes"] = [
        {"name": "masters", "hostPath": {"path": str(masters)}},
        {"name": "data", "persistentVolumeClaim": {"claimName": f"data-{name}"}},
    ]
    [container] = spec["containers"]
    for key in ("ports", "startupProbe", "readinessProbe", "livenessProbe"):
        del container[key]
    container["image"] = f"{image}:latest"
    return pod
