"""Renders the Helm chart with the real `helm`."""

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml

CHART = Path(__file__).parents[3] / "deploy" / "helm" / "trimast"
HELM = shutil.which(f"{sys.prefix}/helm/bin/helm") or shutil.which("helm")
NO_HELM = "needs helm, or micromamba and make test-long"
REQUIRED = ("image.repository=registry.example.org/trimast", "backup.storageClass=shared")

Object = dict[str, Any]


def run_helm(*command: str, values: tuple[str, ...] = ()) -> subprocess.CompletedProcess[str]:
    """Run helm with the required values, and then `values`, each in the format of --set."""
    assert HELM is not None
    options = [f"--set={value}" for value in (*REQUIRED, *values)]
    return subprocess.run([HELM, *command, *options], capture_output=True, text=True, check=False)


def render(*values: str, chart: Path = CHART) -> list[Object]:
    """Return the objects of the release `trimast` in the namespace `batch`."""
    done = run_helm("template", "trimast", str(chart), "--namespace=batch", values=values)
    assert done.returncode == 0, done.stderr
    return list(filter(None, yaml.safe_load_all(done.stdout)))


def select(objects: list[Object], kind: str) -> dict[str, Object]:
    """Return the objects of one kind by name."""
    return {each["metadata"]["name"]: each for each in objects if each["kind"] == kind}


def is_selected(selector: Object, labels: dict[str, str]) -> bool:
    return bool(selector.get("matchLabels", selector).items() <= labels.items())
