"""An image with its own user keeps its data, and each version its image, in real podman."""

from pathlib import Path
from typing import Final

from tests.harness.machines.cluster import MachineCluster
from tests.harness.machines.images import (
    ImageRegistry,
    add_podman_agent,
    fetch,
    find_addresses,
    image_registry,
)
from tests.harness.machines.machine import Machine

SERVER: Final = """
cd /var/tmp
echo $RELEASE > release
grep -qs "$RELEASE$" /data/history || echo -n $RELEASE >> /data/history
id -un > user
cp /data/history /etc/app.conf .
trap 'exit 0' TERM
busybox httpd -f -p 80 &
wait
"""
JOB_FILE: Final = """
name = "site"
service = true
publish = [80]
volumes = ["data:/data", "app.conf:/etc/app.conf:ro"]
memory = "128M"
health = {http = "/release", delay = "0s", interval = "1s"}
"""
BLOCK_SYNC: Final = """
printf '#!/bin/sh\\ntouch /run/syncing; sleep 600' > /usr/local/bin/blocked-sync
chmod +x /usr/local/bin/blocked-sync
mount --bind /usr/local/bin/blocked-sync /usr/bin/sync
"""
"""Keeps a pull from reaching the disk, until the next boot."""
PULL_TIMEOUT_S: Final = 300
"""A repair may pull the image twice, and each pull takes 45 s on a busy host."""


class Site:
    """A service that shows what its containers see."""

    def __init__(self, cluster: MachineCluster, registry: ImageRegistry, directory: Path) -> None:
        self._cluster = cluster
        self._registry = registry
        self._job_file = directory / "site.toml"
        self._job_file.write_text(JOB_FILE)
        self._settings = directory / "app.conf"
        self._settings.write_text("marker")

    def push(self, release: str) -> str:
        return self._registry.push("site", f"RELEASE={release}\n{SERVER}", user="www-data")

    def push_index(self, release: str) -> str:
        scripts = {"arm64": "exit 1", "amd64": f"RELEASE={release}\n{SERVER}"}
        return self._registry.push_index("site", scripts, user="www-data")

    def submit(self, image: str, *, count: int, waits: bool = True) -> None:
        self._run(
            *("submit", "--image", image, "--count", str(count)),
            *(["--wait"] if waits else []),
            *("--update-min-healthy-time", "1s", "--file", str(self._settings)),
            str(self._job_file),
        )

    def order(self, verb: str) -> None:
        self._run("job", verb, "site")
        self._run("job", "wait", "--rollout", "site")

    def read(self, name: str) -> list[str]:
        """Return a file of each instance."""
        addresses = find_addresses(self._cluster, "site")
        return sorted(fetch(address, f"/{name}") for address in addresses)

    def _run(self, *arguments: str) -> None:
        outcome = self._cluster.command(*arguments)
        assert outcome.code == 0, outcome.output


def check_power_cuts_around_pull(cluster: MachineCluster, site: Site, agent: Machine) -> None:
    agent.run(BLOCK_SYNC)
    site.submit(site.push("a"), count=1, waits=False)
    cluster.wait_until(
        lambda: agent.try_run("test -e /run/syncing").code == 0, "it is pulled", PULL_TIMEOUT_S
    )
    for moment in ("before", "after"):
        agent.cut_power()
        agent.boot()
        description = f"the site runs despite a power cut {moment} the sync"
        cluster.wait_until(lambda: site.read("release") == ["a"], description, PULL_TIMEOUT_S)


def check_image_of_registry(site: Site) -> None:
    assert site.read("user") == ["www-data"]
    assert site.read("app.conf") == ["marker"]
    site.submit(site.push("b"), count=2)
    assert site.read("release") == ["a", "a"]
    site.order("pull")
    assert site.read("history") == ["ab", "ab"]
    site.order("rollback")
    assert site.read("history") == ["aba", "aba"]


def check_local_image(site: Site, agent: Machine) -> None:
    def build(release: str) -> None:
        image = site.push(release)
        agent.run(f"podman pull {image}; podman tag {image} site; podman untag {image} {image}")

    build("c")
    site.submit("localhost/site", count=1)
    build("d")
    site.order("restart")
    assert site.read("release") == ["c"]
    site.order("pull")
    assert site.read("release") == ["d"]
    site.order("rollback")
    assert site.read("release") == ["c"]


def test_a_version_keeps_its_image_and_an_instance_its_data(
    cluster: MachineCluster, podman_disk: Path, tmp_path: Path
) -> None:
    cluster.start()
    with image_registry(cluster.bed, tmp_path) as registry:
        agent = add_podman_agent(cluster, podman_disk, registry, tier="webapp")
        site = Site(cluster, registry, tmp_path)
        check_power_cuts_around_pull(cluster, site, agent)
        check_image_of_registry(site)
        # The bridge has kept the address of a container that has been replaced since.
        address = agent.run("ip -brief link show podman0").split()[2]
        assert address not in agent.run("ip -brief link show master podman0")
        check_local_image(site, agent)


def test_a_tag_for_several_architectures_is_pinned_by_its_index(
    cluster: MachineCluster, podman_disk: Path, tmp_path: Path
) -> None:
    cluster.start()
    with image_registry(cluster.bed, tmp_path) as registry:
        agent = add_podman_agent(cluster, podman_disk, registry, tier="webapp")
        site = Site(cluster, registry, tmp_path)
        image = f"{registry.address}/site"
        index_digest = site.push_index("a")
        site.submit(image, count=1)
        [version] = cluster.get("/v1/jobs/site/versions")["versions"]
        pinned_image = version["fields"]["image"]
        assert pinned_image.endswith(f"@{index_digest}")

        site.push_index("b")
        site.submit(image, count=2)
        assert site.read("release") == ["a", "a"]

        pull = f"podman pull --quiet --arch arm64 {pinned_image}"
        architecture = agent.run(f"podman image inspect --format={{{{.Architecture}}}} $({pull})")
        assert architecture.strip() == "arm64"
