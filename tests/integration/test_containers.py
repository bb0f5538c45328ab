"""Builds the image, and runs the compose project and the Pods of the Helm chart with it."""

import json
import re
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from tests.harness.conditions import eventually
from tests.harness.programs.chart import HELM, NO_HELM
from tests.harness.programs.containers import IMAGE, Podman, what_is_missing
from tests.harness.programs.kubernetes_pods import Release
from trimast.model.accounts import CLUSTER_UIDS

pytestmark = [
    pytest.mark.containers,
    pytest.mark.skipif(bool(what_is_missing()), reason=what_is_missing()),
    pytest.mark.timeout(900),
]

PROJECT = "trimast-test"
COMPOSE = ("podman-compose", "-p", PROJECT, "-f", "deploy/compose/compose.yaml")
# Prometheus, Alertmanager and Grafana come from registries.
SERVICES = ("identities", "m1", "m2", "m3", "a1", "a2", "a3", "web")
# Prints the uid of a task, and each credential that it can read or replace.
FIND_CREDENTIALS = """
id -u
identity=/var/lib/trimast/identity
for file in /etc/trimast/* $identity/key.pem $(find / -name key.pem 2>/dev/null); do
    cat $file >/dev/null 2>&1 && echo $file
done
mv $identity $identity.moved 2>/dev/null && echo $identity
true
"""
AS_THIS_MASTER = (
    "--dir /var/lib/trimast --id $TRIMAST_ID --address $TRIMAST_ADVERTISE --bind 0.0.0.0"
)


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

    assert eventually(lambda: bool(leader("m1")))
    assert trimast("m1", "run", "--", "echo", "hello") == "hello\n"
    trimast("m1", "submit", "--name", "long", "--", "sleep", "1000")
    assert eventually(lambda: states(trimast("m1", "tasks", "--json")) == {"long.0.0": "running"})
    old = leader("m1")
    other = "m2" if old == "m1" else "m1"
    podman.run("podman", "kill", f"{PROJECT}_{old}_1")
    assert eventually(lambda: leader(other) not in {"", old})
    assert trimast(other, "run", "--", "echo", "again") == "again\n"
    assert states(trimast(other, "tasks", "--json")) == {"long.0.0": "running"}
    for member, port in (("a1", 5051), (other, 5050)):
        assert trimast(member, "health", f"127.0.0.1:{port}") == "ready\n"
    assert "Trimast" in podman.run("curl", "--silent", "http://127.0.0.1:5050/")


@pytest.mark.usefixtures("project")
def test_tasks_of_the_compose_project_cannot_read_credentials(podman: Podman) -> None:
    m1, a1 = f"{PROJECT}_m1_1", f"{PROJECT}_a1_1"
    assert eventually(lambda: is_ready(podman, m1) and is_ready(podman, a1, "127.0.0.1:5051"))
    run = ("podman", "exec", m1, "trimast", "run", "--", "sh", "-c", FIND_CREDENTIALS)
    assert int(podman.run(*run)) in CLUSTER_UIDS
    # The agent itself finds only its own.
    find = ("find", "/etc/trimast", "/var/lib/trimast", "-name", "token", "-o", "-name", "key.pem")
    own = ["/etc/trimast/token", "/var/lib/trimast/identity/key.pem"]
    assert podman.run("podman", "exec", a1, *find).split() == own
    assert podman.run("podman", "exec", m1, "ls", "/etc/trimast") == "identity\n"


@pytest.fixture
def release(podman: Podman, tmp_path: Path) -> Iterator[Release]:
    if HELM is None:
        pytest.skip(NO_HELM)
    with podman.own_network(), closing(Release(podman, tmp_path)) as release:
        release.apply("agents.replicas=1")
        assert eventually(
            lambda: (
                len(json.loads(release.trimast("m1", "agents", "--json", check=False) or "[]")) == 1
            )
        )
        yield release


def test_an_agent_of_the_chart_keeps_its_identity_from_tasks_and_across_pods(
    podman: Podman, release: Release
) -> None:
    def agents() -> list[tuple[str, str]]:
        rows = json.loads(release.trimast("m1", "agents", "--json"))
        return [(row["id"], row["distrusted"]) for row in rows]

    def tasks() -> dict[str, str]:
        return states(release.trimast("m1", "tasks", "--json"))

    assert int(release.trimast("m1", "run", "--", "sh", "-c", FIND_CREDENTIALS)) in CLUSTER_UIDS
    release.trimast("m1", "submit", "--service", "--name", "long", "--", "sleep", "1000")
    assert eventually(lambda: tasks() == {"long.0.0": "running"})
    assert int(release.trimast("m1", "task", "exec", "long.0.0", "--", "id", "-u")) in CLUSTER_UIDS
    before = agents()
    release.delete_pod("trimast-agent-0")
    release.apply("agents.replicas=1")
    assert eventually(
        lambda: [name for name, state in tasks().items() if state == "running"] == ["long.0.1"]
    ), release.trimast("m1", "job", "show", "long")
    assert agents() == before
    for container in ("trimast-m1-0-master", "trimast-agent-0-agent"):
        log = podman.run("sh", "-c", f"podman logs {container} 2>&1")
        assert [line for line in log.splitlines() if not line.startswith("{")] == []
        assert all("event" in json.loads(line) for line in log.splitlines())


def test_the_chart_is_restored_after_the_loss_of_all_masters(
    podman: Podman, release: Release
) -> None:
    """Follow docs/guides/kubernetes.md."""
    release.trimast("m1", "submit", "--service", "--name", "long", "--", "sleep", "1000")
    assert eventually(
        lambda: states(release.trimast("m1", "tasks", "--json")) == {"long.0.0": "running"}
    )
    # A new key causes a scheduled backup at once.
    backups = release.volume("trimast-backups")
    assert eventually(lambda: any(backups.glob("*.backup")))
    first = set(backups.glob("*.backup"))
    [key] = re.findall(r"AGE-SECRET-KEY-\w+", release.trimast("m1", "backup", "--new-key"))
    assert eventually(lambda: set(backups.glob("*.backup")) != first)
    for name in ("m1", "m2", "m3"):
        release.delete_pod(f"trimast-{name}-0")

    values = ("agents.replicas=1", "masters.ids={m4,m5,m6}")
    release.apply(*values)
    backup = f"/var/backups/trimast/{max(backups.glob('*.backup')).name}"
    release.shell("m4", f"echo {key} | trimast init --restore {backup} {AS_THIS_MASTER}")
    token = release.trimast("m4", "token", "master", "--uses", "2").strip()
    for name in ("m5", "m6"):
        release.shell(name, f"echo {token} | trimast join - {AS_THIS_MASTER}")
    for name in ("m4", "m5", "m6"):
        release.delete_pod(f"trimast-{name}-0")
        release.apply(*values)
        assert eventually(partial(is_ready, podman, f"trimast-{name}-0-master"))
    assert eventually(lambda: is_ready(podman, "trimast-agent-0-agent", "127.0.0.1:5051"))
    release.trimast("m5", "hold", "release", "--yes")
    assert release.trimast("m6", "run", "--", "echo", "again") == "again\n"
    assert states(release.trimast("m4", "tasks", "--json")) == {"long.0.0": "running"}


def is_ready(podman: Podman, container: str, *address: str) -> bool:
    return (
        podman.run("podman", "exec", container, "trimast", "health", *address, check=False)
        == "ready\n"
    )


def states(listing: str) -> dict[str, str]:
    return {task["id"]: task["state"] for task in json.loads(listing)}
