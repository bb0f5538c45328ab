"""A registry of images on the test bed, and machines that run them in podman."""

import hashlib
import json
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Final

from tests.harness.conditions import eventually
from tests.harness.machines import cache
from tests.harness.machines.bed import Bed
from tests.harness.machines.cluster import MachineCluster
from tests.harness.machines.machine import Machine

PODMAN_PACKAGES: Final = ("podman", "crun", "netavark", "iptables", "docker-registry")
IMAGE_PACKAGES: Final = "postgresql-15,busybox"
WORDPRESS_PACKAGES: Final = "wordpress,apache2,libapache2-mod-php,php-mysql,mariadb-server"
_OCI: Final = "application/vnd.oci.image"
# systemd-nspawn covers parts of /proc and /sys. A user namespace may mount these file systems only
# if they are fully visible somewhere, and podman's bridge needs the settings of the network.
_NESTING_UNIT: Final = """
[Unit]
Before=trimast-agent.service
[Service]
Type=oneshot
ExecStart=mount --mkdir -t proc proc /run/whole/proc
ExecStart=mount --mkdir -t sysfs sysfs /run/whole/sys
ExecStart=mount --bind /run/whole/proc/sys/net /proc/sys/net
[Install]
WantedBy=multi-user.target
"""
_PORT_53: Final = """
[Service]
AmbientCapabilities=CAP_NET_BIND_SERVICE
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
"""


def build_caches(package: Path) -> None:
    """Download what the tests need, before they lose the network of the host."""
    cache.disk(package, *PODMAN_PACKAGES)
    cache.image_layer(IMAGE_PACKAGES)
    cache.image_layer(WORDPRESS_PACKAGES)


class ImageRegistry:
    """A client of Debian's docker-registry. All images share one layer, so a push is cheap."""

    def __init__(self, address: str, packages: str) -> None:
        self.address = address
        assert eventually(lambda: self._request("GET", "/v2/") == "", 30, retry_on=(OSError,))
        layer = cache.image_layer(packages).read_bytes()
        self._layer = self._upload("base", "layer.v1.tar", layer)

    def push(self, name: str, script: str, *, user: str, tag: str = "latest") -> str:
        """Move a tag to an image that runs a bash script, and return its full name."""
        manifest = self._build_manifest(name, script, user=user, architecture="amd64")
        self._put_manifest(name, "manifest.v1+json", manifest, tag)
        return f"{self.address}/{name}:{tag}"

    def push_index(self, name: str, scripts: dict[str, str], *, user: str) -> str:
        """Move `latest` to an index with a script for each architecture, and return its digest."""
        entries = []
        for architecture, script in scripts.items():
            manifest = self._build_manifest(name, script, user=user, architecture=architecture)
            entry = self._put_manifest(name, "manifest.v1+json", manifest, architecture)
            entry["platform"] = {"architecture": architecture, "os": "linux"}
            entries.append(entry)
        index = self._put_manifest(name, "index.v1+json", {"manifests": entries}, "latest")
        return str(index["digest"])

    def _build_manifest(
        self, name: str, script: str, *, user: str, architecture: str
    ) -> dict[str, object]:
        digest = self._layer["digest"]
        self._request("POST", f"/v2/{name}/blobs/uploads/?mount={digest}&from=base")
        path = "PATH=/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin:/bin"
        config = {
            "architecture": architecture,
            "os": "linux",
            "created": "2026-01-01T00:00:00Z",
            "config": {"User": user, "Env": [path], "Cmd": ["bash", "-ec", script]},
            "rootfs": {"type": "layers", "diff_ids": [digest]},
        }
        return {
            "config": self._upload(name, "config.v1+json", json.dumps(config).encode()),
            "layers": [self._layer],
        }

    def _put_manifest(
        self, name: str, kind: str, fields: dict[str, object], tag: str
    ) -> dict[str, object]:
        media_type = f"{_OCI}.{kind}"
        body = json.dumps({"schemaVersion": 2, "mediaType": media_type, **fields}).encode()
        self._request("PUT", f"/v2/{name}/manifests/{tag}", body, media_type)
        return _describe(kind, body)

    def _upload(self, name: str, kind: str, blob: bytes) -> dict[str, object]:
        descriptor = _describe(kind, blob)
        location = self._request("POST", f"/v2/{name}/blobs/uploads/")
        self._request("PUT", f"{location}&digest={descriptor['digest']}", blob)
        return descriptor

    def _request(
        self, method: str, url: str, body: bytes = b"", kind: str = "application/octet-stream"
    ) -> str:
        """Return the location in the response to a request, which must succeed."""
        with closing(HTTPConnection(self.address, timeout=120)) as connection:
            connection.request(method, url, body, {"Content-Type": kind})
            response = connection.getresponse()
            assert response.status < 300, response.read()
            return response.getheader("Location", "")


def _describe(kind: str, blob: bytes) -> dict[str, object]:
    digest = f"sha256:{hashlib.sha256(blob).hexdigest()}"
    return {"mediaType": f"{_OCI}.{kind}", "digest": digest, "size": len(blob)}


@contextmanager
def image_registry(
    bed: Bed, directory: Path, packages: str = IMAGE_PACKAGES
) -> Iterator[ImageRegistry]:
    address = f"{bed.networks[0].address(1)}:5000"
    settings = {
        "version": "0.1",
        "log": {"level": "error", "accesslog": {"disabled": True}},
        "storage": {"filesystem": {"rootdirectory": str(directory / "blobs")}},
        "http": {"addr": address},
    }
    settings_file = directory / "registry.yml"
    settings_file.write_text(json.dumps(settings))
    program = cache.debian(*PODMAN_PACKAGES) / "usr/bin/docker-registry"
    with subprocess.Popen([program, "serve", settings_file]) as process:
        try:
            yield ImageRegistry(address, packages)
        finally:
            process.kill()


def fetch(address: str, path: str) -> str:
    """Return what a container serves at a path. Raises OSError, HTTPException."""
    with closing(HTTPConnection(address, timeout=15)) as connection:
        connection.request("GET", path)
        return connection.getresponse().read().decode().strip()


def find_addresses(cluster: MachineCluster, service: str = "web") -> list[str]:
    """Return the addresses of a service, from the first master that responds."""
    for master in cluster.masters:
        with suppress(OSError, HTTPException):
            rows = cluster.get(f"/v1/jobs/{service}/addresses", master)["addresses"]
            return [row["address"] for row in rows]
    return []


def enable_dns(cluster: MachineCluster) -> None:
    """Set the masters up as docs/guides/images.md says."""
    for master in cluster.masters:
        _append(master, "/etc/systemd/system/trimast-master.service.d/dns.conf", _PORT_53)
        _append(master, "/etc/trimast/master.env", "TRIMAST_DNS_PORT=53")
        master.run("systemctl daemon-reload; systemctl restart trimast-master")
        cluster.leader()


def add_podman_agent(
    cluster: MachineCluster, disk: Path, registry: ImageRegistry, *, tier: str
) -> Machine:
    """Return an agent with the attribute `tier`, set up as docs/guides/images.md says."""
    machine = cluster.bed.add_container(disk)
    machine.runs_containers = True
    machine.variables.update(
        TRIMAST_IMAGE_UIDS="1000000000-1999999999",
        TRIMAST_RESOURCES="cpus:8;mem:2048;disk:4000;ports:[80-80,3306-3306,5432-5432,31000-32000]",
        TRIMAST_ATTRIBUTES=f"tier:{tier}",
        TRIMAST_ISOLATION="process",  # The host may give the machine no cgroup controllers.
    )
    machine.boot()
    insecure = f'[[registry]]\nlocation = "{registry.address}"\ninsecure = true'
    _append(machine, "/etc/containers/registries.conf.d/test.conf", insecure)
    docker_hub = f'{insecure}\nprefix = "docker.io"'
    _append(machine, "/etc/containers/registries.conf.d/test.conf", docker_hub)
    _append(machine, "/etc/systemd/system/test-nesting.service", _NESTING_UNIT)
    servers = " ".join(f"--dns={master.address}" for master in cluster.masters)
    options = f"{servers} --dns-search=trimast --dns-option=timeout:1 --cgroups=disabled"
    unit = f'[Service]\nEnvironment="TRIMAST_PODMAN_RUN_ARGS={options}"'
    _append(machine, "/etc/systemd/system/trimast-agent.service.d/podman.conf", unit)
    machine.run("systemctl enable --now test-nesting; sync --file-system /")
    cluster.join(machine)
    return machine


def _append(machine: Machine, path: str, text: str) -> None:
    machine.run(f"mkdir -p {Path(path).parent}; cat >> {path} <<'END'\n{text}\nEND")
