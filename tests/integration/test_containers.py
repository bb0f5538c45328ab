"""The image is built, and the compose project is a cluster that survives the loss of its leader."""

import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.integration.containers import IMAGE, Podman, what_is_missing
from tests.integration.kubernetes_pods import master_pods

pytestmark = [
    pytest.mark.containers,
    pytest.mark.skipif(bool(what_is_missing()), reason=what_is_missing()),
    pytest.mark.timeout(900),
]

PROJECT = "trimast-test"
COMPOSE = ("podman-compose", "-p", PROJECT, "-f", "deploy/compose/compose.yaml")
# Prometheus and Grafana come from registries.
SERVICES = ("identities", "m1", "m2", "m3", "a1", "a2", "a3", "web")


@pytest.fixture(scope="module")
def podman(tmp_path_factory: pytest.TempPathFactory) -> Podman:
    podman = Podman(tmp_path_factory.mktemp("podman"))
    podman.build()
    return podman


@pytest.fixture
def project(podman: Podman) -> Iterator[None]:
    with podman.own_network():
        podman.run(*COMPOSE, "up", "-d", "--no-build", *SERVICES)
        yield
        podman.run(*COMPOSE, "down", "--volumes")


def test_the_image_runs_the_command_as_an_ordinary_user(podman: Podman) -> None:
    run = ("podman", "run", "--rm", "--network=none")
    assert podman.run(*run, IMAGE, "--version").startswith("trimast ")
    assert podman.run(*run, "--entrypoint=id", IMAGE, "-u") == "10001\n"


@pytest.mark.usefixtures("project")
def test_a_compose_project_survives_the_loss_of_its_leader(podman: Podman) -> None:
    def trimast(master: str, *arguments: str, check: bool = True) -> str:
        name = f"{PROJECT}_{master}_1"
        return podman.run("podman", "exec", name, "trimast", *arguments, check=check)

    def leader(known_by: str) -> str:
        # It fails as long as no master listens yet.
        rows = json.loads(trimast(known_by, "masters", "--json", check=False) or "[]")
        return next((row["id"] for row in rows if row["leading"]), "")

    until(lambda: bool(leader("m1")))
    assert trimast("m1", "run", "--", "echo", "hello") == "hello\n"
    trimast("m1", "submit", "--name", "long", "--", "sleep", "1000")
    until(lambda: states(trimast("m1", "tasks", "--json")) == {"long.0.0": "running"})
    old = leader("m1")
    other = "m2" if old == "m1" else "m1"
    podman.run("podman", "kill", f"{PROJECT}_{old}_1")
    until(lambda: leader(other) not in {"", old})
    assert trimast(other, "run", "--", "echo", "again") == "again\n"
    assert states(trimast(other, "tasks", "--json")) == {"long.0.0": "running"}
    for member, port in (("a1", 5051), (other, 5050)):
        assert trimast(member, "health", f"127.0.0.1:{port}") == "ready\n"
    assert "Trimast" in podman.run("curl", "--silent", "http://127.0.0.1:5050/")


def test_masters_run_in_pods_as_kubernetes_makes_them(podman: Podman, tmp_path: Path) -> None:
    """With keys that root and a group can read, and a read-only root file system."""
    identities, manifest = tmp_path / "identities", tmp_path / "pods.yaml"
    network = "trimast-test-pods"
    names, text = master_pods(image=IMAGE, masters=identities / "masters")
    manifest.write_text(text, encoding="utf-8")
    masters = ",".join(f"{name}={name}" for name in names)
    provision = ("trimast", "tls", "provision", "--dir", str(identities), "--cluster", "trimast")
    podman.run(*provision, "--masters", masters)
    podman.run("chown", "-R", "0:10001", str(identities))
    podman.run("chmod", "-R", "u=rX,g=rX,o=", str(identities))
    tmp_path.chmod(0o755)
    with podman.own_network():
        podman.run("podman", "network", "create", network)
        try:
            podman.run("podman", "play", "kube", "--network", network, str(manifest))
            until(lambda: all(is_ready(podman, f"{name}-master") for name in names))
        finally:
            podman.run("podman", "play", "kube", "--down", str(manifest), check=False)
            podman.run("podman", "volume", "rm", *(f"data-{name}" for name in names), check=False)
            podman.run("podman", "network", "rm", network, check=False)


def is_ready(podman: Podman, container: str) -> bool:
    return podman.run("podman", "exec", container, "trimast", "health", check=False) == "ready\n"


def states(listing: str) -> dict[str, str]:
    return {task["id"]: task["state"] for task in json.loads(listing)}


def until(condition: Callable[[], bool], within_s: float = 60.0) -> None:
    end_s = time.monotonic() + within_s
    while not condition():
        assert time.monotonic() < end_s
        time.sleep(0.2)
