"""A secret reaches its tasks through failovers and a restore, and is found nowhere else."""

import json
import secrets
import subprocess
import tarfile
import tempfile
from base64 import b64encode
from collections.abc import Iterator
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Final

import pyrage
import pytest

from tests.harness.agent.container_node import REAL_IMAGE, why_no_real_podman
from tests.harness.cluster.joined_cluster import RECOVERY_KEY, TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from trimast.local.processes import launchers_under

pytestmark = pytest.mark.timeout(600)

USES: Final = ("--secret", "PW", "--secret", "PW:file=pw", "--cpus", "0.1")
DIGESTS: Final = 'printf %s "$PW" | $SUM; $SUM < "$TRIMAST_SECRETS/pw"'
READ_API: Final = """
import json, os, ssl, urllib.request
identity = os.environ["TRIMAST_CLUSTERS"] + "/prod"
context = ssl.create_default_context(cafile=identity + "/ca.pem")
context.load_cert_chain(identity + "/cert.pem", identity + "/key.pem")
context.check_hostname = False
def read(address, path, call=None):
    body = call and json.dumps({"type": call}).encode()
    headers = {"Content-Type": "application/json", "Accept": "application/json"}
    request = urllib.request.Request(f"https://{address}{path}", body, headers)
    text = urllib.request.urlopen(request, context=context, timeout=10).read().decode()
    print(text)
    return text
paths = "secrets jobs?completed=true tasks events audit audit/attempts agents timeline".split()
for job in ("plain", "alice%2Fleaky"):
    parts = ("", "/definition", "/versions", "/attempts", "/instances", "/report", "/explanation")
    paths += [f"jobs/{job}{part}" for part in parts]
for path in paths:
    read(MASTER, "/v1/" + path)
[agent] = json.loads(read(MASTER, "/v1/agents"))["items"]
for address in (MASTER, agent["http"]):
    for path in ("/state", "/flags", "/metrics"):
        read(address, path)
    for call in ("GET_STATE", "GET_TASKS"):
        read(address, "/api/v1", call)
"""


@pytest.fixture
def cluster() -> Iterator[JoinedCluster]:
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)  # Tasks have other users.
        cluster = JoinedCluster(Path(directory), separates_users=True, in_process=True)
        yield cluster
        cluster.close()


def forms_of(value: bytes) -> list[bytes]:
    """Return the value as it is, in hexadecimal, and in base64 at each alignment."""
    shifted = (b64encode(b"x" * offset + value)[4:-4] for offset in range(3))
    return [value, value.hex().encode(), value.hex().upper().encode(), *shifted]


def read_files(*directories: Path) -> Iterator[tuple[str, bytes]]:
    for file in (each for directory in directories for each in directory.rglob("*")):
        with suppress(OSError):
            if file.is_file():
                yield str(file), file.read_bytes()


def read_machine(has_podman: bool) -> Iterator[tuple[str, bytes]]:
    """Yield the arguments of all processes, and the state of podman."""
    yield "ps", subprocess.check_output(["ps", "axww"])
    if has_podman:
        store = subprocess.check_output(["podman", "info", "-f", "{{.Store.GraphRoot}}"], text=True)
        root = Path(store.strip())
        yield from read_files(root / "libpod", *root.glob("*-containers"))


def test_a_secret_reaches_its_tasks_and_nothing_else(cluster: JoinedCluster) -> None:
    root, value = cluster.directory, secrets.token_urlsafe(24).encode()
    has_podman = not why_no_real_podman()
    expected = f"{sha256(value).hexdigest()}  -\n" * 2
    printed = cluster.set_up("init", "--cluster", "prod")
    key = RECOVERY_KEY.findall(printed)[0]
    for_masters, for_agents = TOKEN.findall(printed)
    cluster.set_up("join", for_agents)
    agent = cluster.machines[1]
    cluster.log_in("alice", "developer")
    cluster.log_in("olga", "operator")
    seen: dict[str, bytes] = {}

    def alice(*arguments: str, code: int = 0) -> str:
        output = cluster.run(*arguments, user="alice", code=code)
        seen[f"{len(seen)}: {arguments}"] = output.encode()
        return output

    def check_delivery() -> None:
        assert alice("run", *USES, "--env", "SUM=sha256sum", "--", "sh", "-c", DIGESTS) == expected
        if has_podman:
            image = ("--image", REAL_IMAGE, "--env", "SUM=busybox sha256sum")
            assert alice("run", *USES, *image, "--", "sh", "-c", DIGESTS) == expected

    assert "trimast secret set PW" in alice("submit", *USES, "--", "true", code=2)
    setter = cluster.begin("secret", "set", "PW", user="alice")
    seen["set"] = "".join(setter.communicate(value.decode())).encode()
    assert setter.returncode == 0
    check_delivery()

    # These masters join after the secret was set.
    for _ in range(2):
        cluster.set_up("join", for_masters)
    (root / "plain.toml").write_text(
        'name = "plain"\nservice = true\ncommand = "sleep 600"\nsecrets = ["PW", "PW:file=pw"]\n'
        'update = {min_healthy_time = "1s"}\n[health]\ndelay = "1s"\ninterval = "1s"\n'
        'command = \'test "$PW" && test "$PW" = "$(cat $TRIMAST_SECRETS/pw)"\'\n'
    )
    alice("submit", "--wait", str(root / "plain.toml"))
    if has_podman:
        boxed = ("--name", "boxed", "--image", REAL_IMAGE, "--kill-grace", "1s")
        alice("submit", *boxed, *USES, "--", "sleep", "600")
    leak = f'until [ -e {root}/go ]; do sleep 0.1; done; echo "bad $PW" >&2; exit 1'
    alice("submit", "--name", "leaky", *USES, "--", "sh", "-c", leak)
    assert eventually(lambda: alice("tasks").lower().count("running") == 2 + has_podman)

    assert json.loads(cluster.run("secret", "list", "--json", user="olga")) == []
    stolen = cluster.run("submit", *USES, "--", "env", user="olga", code=2)
    assert "olga has no secret PW" in stolen
    change = ("submit", "--owner", "alice", "--name", "plain", "--service", *USES, "--", "env")
    assert "only its owner alice" in cluster.run(*change, user="olga", code=2)
    assert "plain" in alice("secret", "delete", "PW", code=1)

    lost = cluster.leader()
    cluster.kill(lost)
    cluster.kill(agent, "agent")
    subprocess.run(["kill", "-9", *(str(each.pid) for each in launchers_under(agent))], check=True)
    cluster.run("start", "agent", "--dir", str(agent))
    check_delivery()
    (root / "go").touch()
    assert eventually(lambda: "bad REDACTED" in alice("job", "attempts", "leaky"))
    assert "plain.0.0" in alice("tasks")
    cluster.run("start", "master", "--dir", str(lost))

    cluster.run("backup", "--out", str(root / "prod.backup"))
    cluster.run("debug", "--output", str(root / "debug.tar.gz"))
    with tarfile.open(root / "debug.tar.gz") as bundle:
        seen |= {each.name: file.read() for each in bundle if (file := bundle.extractfile(each))}
    address = f"MASTER = '{cluster.address(cluster.leader())}:5050'"
    seen["api"] = cluster.python(address + READ_API, user="admin").encode()
    seen |= read_machine(has_podman)

    for machine in cluster.machines:
        if machine != agent:
            cluster.kill(machine)
    (root / "key").write_text(key)
    restore = ("--restore", str(root / "prod.backup"), "--key-file", str(root / "key"))
    _, for_agents = TOKEN.findall(cluster.set_up("init", *restore))
    cluster.run("join", for_agents, "--dir", str(agent), "--address", cluster.address(agent))
    alice("login", "--address", cluster.address(cluster.machines[-1]))
    check_delivery()

    alice("secret", "delete", "PW", "--force")
    cluster.run("hold", "release", "--yes")
    alice("job", "restart", "plain")
    assert eventually(lambda: "alice has no secret PW" in alice("job", "show", "plain"))
    on_tmpfs = [Path(record.read_text()) for record in agent.rglob("secrets/*.path")]
    for job in ("plain", "boxed")[: 1 + has_podman]:
        alice("cancel", job)
    assert on_tmpfs
    assert eventually(lambda: not any(each.exists() for each in on_tmpfs))

    identity = pyrage.x25519.Identity.from_str(key)
    seen |= {
        f"{x}, plain": pyrage.decrypt(x.read_bytes(), [identity]) for x in root.rglob("*.backup")
    }
    seen |= read_files(root)
    found = {name for name, data in seen.items() if any(x in data for x in forms_of(value))}
    # The task that has printed the value shows that the search works.
    patterns = ("**/leaky.0.0/runs/[0-9]*/stderr", "**/packs/leaky/*")
    assert all(any(map(Path(name).resolve().full_match, patterns)) for name in found), found
    assert found


def test_a_variable_with_several_lines_reaches_a_container_on_no_command_line(
    cluster: JoinedCluster,
) -> None:
    if reason := why_no_real_podman():
        pytest.skip(reason)
    marker = secrets.token_hex(12)
    value = f'-----BEGIN-----\r\n{marker} it\'s "$(true)" \\n\n\n'
    _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
    cluster.set_up("join", for_agents)
    # The variable is in the command line of no client, which runs in the process of the test.
    job = ("--name", "lines", "--image", REAL_IMAGE, "--kill-grace", "1s", "--env", f"PEM={value}")
    cluster.run("submit", *job, "--", "sh", "-c", 'printf %s "$PEM" | busybox sha256sum; sleep 600')
    assert eventually(lambda: "running" in cluster.run("tasks").lower())
    expected = f"{sha256(value.encode()).hexdigest()}  -\n"
    assert eventually(lambda: cluster.run("logs", "lines") == expected)
    command_lines = subprocess.check_output(["ps", "axww"], text=True)
    assert "--env-file" in command_lines, "podman is no longer running"
    assert marker not in command_lines
    cluster.run("cancel", "lines")
