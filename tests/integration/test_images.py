"""Redis and HAProxy run from the job files in deploy/services/, in images of Debian's packages."""

import json
import os
import re
import secrets
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.harness.conditions import eventually
from tests.harness.programs.containers import ROOT, Podman, what_is_missing

pytestmark = [
    pytest.mark.containers,
    pytest.mark.skipif(bool(what_is_missing()), reason=what_is_missing()),
    pytest.mark.timeout(900),
]

BASE: Final = "localhost/trimast-test-servers"
ENTRYPOINTS: Final = {
    "redis": 'CMD ["redis-server"]',
    "haproxy": 'ENTRYPOINT ["/usr/bin/env"]',
    "web": 'WORKDIR /usr/share/doc\nCMD ["busybox", "httpd", "-f", "-p", "8000"]',
}


class Cluster:
    """A local cluster in a network namespace, with a directory for volumes."""

    def __init__(self, podman: Podman, directory: Path) -> None:
        self.podman, self.directory = podman, directory
        self.state, self.volumes = directory / "cluster", directory / "srv"

    def trimast(self, *words: str, stdin: str = "") -> str:
        command = ("env", f"XDG_STATE_HOME={self.state}", sys.executable, "-m", "trimast.cli")
        (self.directory / "stdin").write_text(stdin)
        shell = ("sh", "-c", 'exec "$@" < stdin', "--")
        try:
            return self.podman.run(*shell, *command, *words, directory=self.directory)
        finally:
            (self.directory / "stdin").unlink()

    def deploy(self, name: str, *options: str) -> None:
        text = (ROOT / "deploy/services" / f"{name}.toml").read_text()
        assert len(text.splitlines()) <= 20
        (self.directory / "job.toml").write_text(text.replace("/srv", str(self.volumes)))
        fast = ("--update-min-healthy-time", "1s", "--kill-grace", "2s")
        self.trimast("submit", "--wait", "--image", f"{BASE}-{name}", *fast, *options, "job.toml")


@pytest.fixture(name="cluster", scope="module")
def _cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("images")
    podman = Podman(directory)
    if not podman.run("podman", "images", "-q", BASE):
        packages, archive = "--include=redis-server,haproxy,busybox", str(directory / "base.tar")
        podman.run(
            "mmdebstrap", "--variant=essential", packages, "bookworm", archive, timeout_s=600
        )
        podman.run("podman", "import", archive, BASE)
        os.unlink(archive)
    for name, lines in ENTRYPOINTS.items():
        (directory / "Containerfile").write_text(f"FROM {BASE}\n{lines}\n")
        podman.run("podman", "build", "-q", "-t", f"{BASE}-{name}", ".", directory=directory)
    cluster = Cluster(podman, directory)
    (cluster.volumes / "redis").mkdir(parents=True)
    (cluster.state / "trimast").mkdir(parents=True)
    (cluster.state / "trimast/settings.toml").write_text(
        f'[master]\ndns_port = 5054\n[agent]\nvolume_host_roots = ["{cluster.volumes}"]\n'
    )
    resources = "cpus:4;mem:2048;ports:[80-80,31000-31099]"
    with podman.own_network():
        cluster.trimast("up", "--masters", "1", "--agents", "1", "--agent-resources", resources)
        yield cluster
        cluster.trimast("down", "--grace", "1")
        assert BASE not in podman.run("podman", "ps", "--all", "--format", "{{.Image}}")


def test_haproxy_serves_a_web_service_on_a_static_port(cluster: Cluster) -> None:
    options = ("--service", "--name", "web", "--count", "2", "--publish", "8000", "--wait")
    cluster.trimast("submit", *options, "--update-min-healthy-time", "1s", "--image", f"{BASE}-web")
    settings = (ROOT / "deploy/haproxy/haproxy.cfg").read_text()
    settings = re.sub(r".*10\.0\.0\.[23].*\n", "", settings).replace("10.0.0.1", "127.0.0.1")
    (cluster.directory / "haproxy.cfg").write_text(settings)
    cluster.deploy("haproxy")
    [address] = cluster.trimast("job", "show", "haproxy", "--addresses").split()
    assert address.endswith(":80")
    url = f"http://{address}/haproxy/copyright"
    assert eventually(
        lambda: "HAProxy" in cluster.podman.run("curl", "-s", "--noproxy", "*", url, check=False)
    )


def test_redis_keeps_its_data_across_an_update_and_its_password_secret(cluster: Cluster) -> None:
    password = secrets.token_hex(12)
    cluster.trimast("secret", "set", "REDIS_PASSWORD", stdin=password)

    def ask(*lines: str) -> list[str]:
        [address] = cluster.trimast("job", "show", "redis", "--addresses").split()
        client = ("podman", "run", "--rm", "--log-driver=none", "--network=host", BASE, "redis-cli")
        options = ("-h", "127.0.0.1", "-p", address.rpartition(":")[2])
        return cluster.podman.run(*client, *options, *lines).split()

    cluster.deploy("redis")
    assert "NOAUTH" in ask("get", "key")
    assert ask("-a", password, "set", "key", "kept") == ["OK"]
    cluster.deploy("redis", "--env", "VERSION=2")
    assert ask("-a", password, "get", "key") == ["kept"]
    shown = cluster.trimast("job", "show", "redis", "--json")
    assert json.loads(shown)["job"]["version"] == 2
    listings = (("tasks", "--completed", "--json"), ("secret", "list"), ("logs", "redis"))
    assert password not in shown + "".join(cluster.trimast(*each) for each in listings)
    files = (path for path in cluster.directory.rglob("*") if path.is_file())
    assert [path for path in files if password.encode() in path.read_bytes()] == []
