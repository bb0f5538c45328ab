"""The processes of a gang start when all of its members are prepared."""

import json
import subprocess
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


class SlowServer(ThreadingHTTPServer):
    """Serves the first request at once, and the others when `released` is set."""

    def __init__(self):
        self.first = threading.Lock()
        self.released = threading.Event()
        super().__init__(("127.0.0.1", 0), SlowHandler)


class SlowHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        is_first = self.server.first.acquire(blocking=False)
        while not is_first and not self.server.released.wait(1):
            self.wfile.write(b"data")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with closing(JoinedCluster(tmp_path_factory.mktemp("gangs"))) as cluster:
        cluster.agent_settings["fetcher_allow_loopback"] = True
        for_masters, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        for token in (for_masters, for_masters, for_agents, for_agents):
            cluster.set_up("join", token)
        cluster.run("health", "--quorum", "--wait", "50")
        yield cluster


@pytest.fixture
def server():
    with SlowServer() as server:
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.released.set()
        server.shutdown()


def submit_gang(cluster, server, directory):
    """Submit a gang of which one member is prepared, and return its name."""
    name = directory.name[-20:].strip("_")
    job = {
        "name": name,
        "command": f"touch {directory}/started.$TRIMAST_TASK_NUMBER",
        "count": 2,
        "gang": True,
        "project": "none",
        "max_per_agent": 1,
        "cpus": 0.1,
        "uris": [f"http://127.0.0.1:{server.server_port}/data"],
    }
    (directory / "job.toml").write_text("".join(f"{k} = {json.dumps(v)}\n" for k, v in job.items()))
    cluster.run("submit", str(directory / "job.toml"))
    assert eventually(lambda: "preparing" in cluster.run("jobs"))
    shown = cluster.run("job", "show", name)
    assert "other instances of its gang are being prepared" in shown
    assert "its files are being downloaded" in shown
    return name


def test_a_prepared_member_waits_for_the_other_through_a_failover(cluster, server, tmp_path):
    name = submit_gang(cluster, server, tmp_path)
    cluster.restart_leader()
    cluster.run("health", "--quorum", "--wait", "50")
    assert not list(tmp_path.glob("started.*"))
    server.released.set()
    cluster.run("job", "wait", name)
    assert sorted(path.name for path in tmp_path.glob("started.*")) == ["started.0", "started.1"]


def test_a_gang_that_is_cancelled_while_it_waits_starts_no_process(cluster, server, tmp_path):
    name = submit_gang(cluster, server, tmp_path)
    cluster.run("cancel", name)
    cluster.run("job", "wait", name, code=1)
    assert not list(tmp_path.glob("started.*"))


def test_a_program_that_lacks_its_library_gets_the_remedy(cluster, tmp_path):
    (tmp_path / "sum.c").write_text("int sum(void) { return 0; }")
    (tmp_path / "main.c").write_text("int sum(void); int main(void) { return sum(); }")
    build = "cc -shared -o libsum.so sum.c && cc -o solver main.c -L. -lsum"
    subprocess.run(build, shell=True, cwd=tmp_path, check=True)
    options = ("--project", "none", "--retries", "0", "--file", str(tmp_path / "solver"))
    printed = cluster.run("run", *options, "--", "./solver", code=127)
    assert "cannot load the library libsum.so on the agent" in printed
    assert "upload it" not in printed
