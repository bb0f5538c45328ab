"""Real masters, agents and clients reach outside servers over TLS, with the machine's authorities.

Sign-on has the same test in `test_sign_on.py`.
"""

import tempfile
import venv
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.harness.clients.python_projects import publish
from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.company_ca import create_private_tls
from tests.harness.conditions import eventually
from tests.harness.programs.file_server import FileServer, serve_files

pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def directory():
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.fixture(scope="module")
def server(directory):
    (directory / "served").mkdir()
    with serve_files(directory / "served", create_private_tls(directory)) as server:
        yield server


@pytest.fixture(scope="module")
def cluster(directory, server):
    with ExitStack() as stack:
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        (directory / "project").mkdir()
        patch.chdir(directory / "project")
        for name in ("VIRTUAL_ENV", "CONDA_PREFIX", "AWS_CA_BUNDLE", "PIP_CERT", "PIP_FIND_LINKS"):
            patch.delenv(name, raising=False)
        cluster = stack.enter_context(closing(JoinedCluster(directory)))
        cluster.variables = {
            "SSL_CERT_FILE": str(directory / "ca.pem"),
            "PIP_CONFIG_FILE": "/dev/null",
            "UV_DEFAULT_INDEX": f"{server.url}/index",
            "XDG_CACHE_HOME": str(directory / "cache"),
            "AWS_ENDPOINT_URL": server.url,
            "AWS_ACCESS_KEY_ID": "key",
            "AWS_SECRET_ACCESS_KEY": "secret",
        }
        cluster.agent_settings["fetcher_allow_loopback"] = True
        _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        cluster.set_up("join", for_agents)
        yield cluster


def test_an_agent_downloads_a_file(cluster, server: FileServer):
    (server.root / "data.txt").write_text("42\n")
    assert cluster.run("run", "--uri", f"{server.url}/data.txt", "cat", "data.txt") == "42\n"


def test_an_agent_refuses_a_server_of_an_unknown_authority(cluster, tmp_path):
    (tmp_path / "data.txt").write_text("42\n")
    with serve_files(tmp_path, create_private_tls(tmp_path)) as stranger:
        error = cluster.run("run", "--uri", f"{stranger.url}/data.txt", "true", code=1)
    assert "certificate" in error.lower()
    assert stranger.requests == []


def test_a_python_without_packages_submits_requirements(cluster, server, directory, monkeypatch):
    publish(server.root / "index", "tiny", "0.7")
    venv.create(directory / "bare", symlinks=True)
    monkeypatch.setenv("PATH", f"{directory}/bare/bin:/usr/bin:/bin")
    program = "import tiny; print(tiny.VERSION)"
    output = cluster.run("run", "--requirements", "tiny>=0.5", "--", "python3", "-c", program)
    assert output == "0.7\n"
    assert "GET /index/tiny/" in server.requests


def test_an_agent_uploads_results(cluster, server):
    options = ("--name", "stored", "--results", "s3://results/team", "--outputs", "out")
    cluster.run("submit", "--wait", *options, "--", "sh", "-c", "echo 43 > out")
    [stored] = server.root.glob("results/team/**/out")
    assert stored.read_text() == "43\n"


def test_a_master_uploads_its_backups(cluster, server):
    cluster.run("config", "set", "backup_store", "s3://backups/prod")
    cluster.run("config", "set", "backup_interval_ms", "1000")
    assert eventually(lambda: any(path.is_file() for path in server.root.glob("backups/**/*")))
