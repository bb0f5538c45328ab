"""Runs the Pods of the Helm chart with podman, in place of a Kubernetes cluster.

podman 4 knows no StatefulSets or Services, expands no variables, and runs probes only with systemd.
Directories stand in for volumes and Secrets, and network aliases for Services.
"""

import os
import shutil
from pathlib import Path

import yaml

from tests.harness.programs.chart import Object, is_selected, render, select
from tests.harness.programs.containers import IMAGE, Podman

NETWORK = "trimast-test-pods"
DOMAIN = "batch.svc"


class Release:
    """A release of the chart, whose Secrets are created as docs/guides/kubernetes.md says."""

    def __init__(self, podman: Podman, directory: Path) -> None:
        self._podman = podman
        self._directory = directory
        self._pods: set[str] = set()
        identities = directory / "identities"
        masters = ",".join(f"{name}=trimast-{name}.{DOMAIN}" for name in ("m1", "m2", "m3"))
        provision = ("trimast", "tls", "provision", "--cluster=trimast", f"--dir={identities}")
        podman.run(*provision, f"--masters={masters}")
        for path in (identities / "masters").iterdir():
            shutil.copy(path, self.volume(f"trimast-{path.name}") / "identity")
        shutil.copy(identities / "agents" / "token", self.volume("trimast-agents"))
        podman.run("podman", "network", "create", NETWORK)

    def volume(self, name: str) -> Path:
        """Return the directory of a volume. Everybody may write to it, as with some drivers."""
        path = self._directory / name
        if not path.exists():
            path.mkdir()
            path.chmod(0o777)
        return path

    def apply(self, *values: str) -> None:
        """Start the Pods that the chart has with these values, unless they are running."""
        objects = render(f"image.repository={IMAGE}", *values)
        for owner, each in select(objects, "StatefulSet").items():
            spec = each["spec"]
            labels = spec["template"]["metadata"]["labels"]
            services = [
                f"{name}.{DOMAIN}"
                for name, service in select(objects, "Service").items()
                if is_selected(service["spec"]["selector"], labels)
            ]
            for name in {f"{owner}-{n}" for n in range(spec["replicas"])} - self._pods:
                self._start(name, spec, [*services, f"{name}.{spec['serviceName']}.{DOMAIN}"])

    def _start(self, name: str, owner: Object, aliases: list[str]) -> None:
        spec = yaml.safe_load(
            yaml.safe_dump(owner["template"]["spec"]).replace("$(POD_NAME)", name)
        )
        group = spec.get("securityContext", {}).get("fsGroup", 0)
        volumes = [*spec["volumes"], *(each["metadata"] for each in owner["volumeClaimTemplates"])]
        spec["volumes"] = [
            {"name": each["name"], "hostPath": {"path": str(self._prepare(each, name, group))}}
            for each in volumes
        ]
        [container] = spec["containers"]
        for key in ("ports", "startupProbe", "readinessProbe", "livenessProbe"):
            del container[key]
        container["image"] = f"{IMAGE}:latest"
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
        manifest = self._directory / f"{name}.yaml"
        manifest.write_text(yaml.safe_dump(pod), encoding="utf-8")
        network = f"{NETWORK}:{','.join(f'alias={alias}' for alias in aliases)}"
        self._pods.add(name)
        self._podman.run("podman", "play", "kube", "--network", network, str(manifest))

    def _prepare(self, volume: Object, pod: str, group: int) -> Path:
        """Return the directory of a volume, and give the files of a Secret their permissions."""
        if secret := volume.get("secret"):
            directory = self.volume(secret["secretName"])
            directory.chmod(0o755)
            for path in directory.iterdir():
                os.chown(path, 0, group)
                path.chmod(secret["defaultMode"])
            return directory
        claim = volume.get("persistentVolumeClaim", {}).get("claimName")
        return self.volume(claim or f"{volume['name']}-{pod}")

    def delete_pod(self, name: str) -> None:
        self._pods.remove(name)
        self._podman.run("podman", "pod", "rm", "--force", "--ignore", "--time=5", name)
        shutil.rmtree(self.volume(f"tmp-{name}"))

    def trimast(self, master: str, *arguments: str, check: bool = True) -> str:
        container = f"trimast-{master}-0-master"
        return self._podman.run("podman", "exec", container, "trimast", *arguments, check=check)

    def shell(self, master: str, script: str) -> None:
        self._podman.run("podman", "exec", f"trimast-{master}-0-master", "sh", "-c", script)

    def close(self) -> None:
        for name in list(self._pods):
            self.delete_pod(name)
        self._podman.run("podman", "network", "rm", NETWORK)
