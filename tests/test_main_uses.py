"""The three main uses of Trimast, with real processes and only what a user sees.

An operator deploys a quorum with TLS, kills its leaders while work runs, and scrapes its metrics.
"""

import json
import os
import shlex
import ssl
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.conformance.pymesos import install
from tests.harness.cluster.joined_cluster import TOKEN, WAIT_MAX_S, JoinedCluster
from tests.harness.conditions import eventually
from trimast.net.client.short_http import open_socket

pytestmark = pytest.mark.timeout(600)

MESOS_TASKS = 4
INSTANCES = 4
PARALLEL = 2
KILLS = 2
EPOCH = "trimast_master_epoch"

ScrapeConfig = dict[str, Any]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinedCluster]:
    directory = tmp_path_factory.mktemp("main-uses")
    with closing(JoinedCluster(directory)) as cluster:
        # The agent would otherwise look for leftover containers in the storage of this machine.
        cluster.agent_settings["podman"] = ""
        master_token, agent_token = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        for token in (master_token, master_token, agent_token):
            cluster.set_up("join", token)
        yield cluster


@pytest.fixture(scope="module")
def scrape_config(cluster: JoinedCluster) -> ScrapeConfig:
    output = cluster.run("prometheus", "--output-dir", str(cluster.directory / "prometheus"))
    config: ScrapeConfig = json.loads(output)["scrape_configs"][0]
    return config


def request_page(url: str, tls_config: dict[str, str]) -> tuple[int, str]:
    """Return the status and body of a page, verifying its server as Prometheus does."""
    context = ssl.create_default_context(cafile=tls_config["ca_file"])
    context.load_cert_chain(tls_config["cert_file"], tls_config["key_file"])
    parts = urlsplit(url)
    assert parts.scheme == "https"
    with closing(HTTPConnection(parts.netloc, timeout=WAIT_MAX_S)) as connection:
        connection.sock = open_socket(parts.netloc, context, tls_config["server_name"], WAIT_MAX_S)
        connection.request("GET", f"{parts.path}?{parts.query}")
        with connection.getresponse() as response:
            return response.status, response.read().decode()


def fetch(url: str, tls_config: dict[str, str]) -> str:
    """Return the body of a page. A restarted master responds with 503 until it has caught up."""
    status = 0
    body = ""

    def is_available() -> bool:
        nonlocal status, body
        status, body = request_page(url, tls_config)
        return status != 503

    eventually(is_available, every_s=0.2)
    assert status == 200, body
    return body


def scrape(config: ScrapeConfig, metric: str) -> dict[str, float]:
    """Discover and scrape all targets, and return the metric of each host that has it."""
    targets = set[str]()
    for discovery in config["http_sd_configs"]:
        for group in json.loads(fetch(discovery["url"], discovery["tls_config"])):
            targets.update(group["targets"])
    values = {}
    for target in targets:
        page = fetch(f"{config['scheme']}://{target}/metrics", config["tls_config"])
        for family in text_string_to_metric_families(page):
            for sample in family.samples:
                if sample.name == metric:
                    values[target.partition(":")[0]] = sample.value
    return values


@contextmanager
def run_framework(
    master_url: str, *, ledger: Path, events: Path
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a Mesos framework on pymesos, each of whose tasks appends a line to the ledger."""
    assert install.DIRECTORY.exists(), "pymesos is missing; `make test` installs it"
    programs = Path(install.__file__).parent
    python = ["env", f"PYTHONPATH={install.DIRECTORY}", sys.executable]
    executor = shlex.join([*python, str(programs / "an_executor.py")])
    arguments = [urlsplit(master_url).netloc, str(MESOS_TASKS), str(ledger), executor]
    command = [*python, str(programs / "a_scheduler.py"), *arguments]
    with events.open("w") as output, subprocess.Popen(command, stdout=output) as scheduler:
        try:
            yield scheduler
        finally:
            scheduler.kill()


def read_events(path: Path, kind: str) -> list[dict[str, str]]:
    *complete_lines, _ = path.read_text().split("\n")
    return [event for event in map(json.loads, complete_lines) if event["kind"] == kind]


def list_tasks(events: Path, state: str) -> set[str]:
    """Return the tasks for which the framework has received this state."""
    updates = read_events(events, "update")
    return {update["task_id"] for update in updates if update["state"] == state}


def wait_for_healthy_leader(config: ScrapeConfig) -> str:
    """Return the host of the leader, once its metrics say that a master may fail."""
    tolerances: dict[str, float] = {}

    def is_healthy() -> bool:
        nonlocal tolerances
        tolerances = scrape(config, "trimast_master_failure_tolerance")
        return list(tolerances.values()) == [1]

    assert eventually(is_healthy, every_s=0.5), tolerances
    [host] = tolerances
    return host


def test_prometheus_finds_and_scrapes_a_healthy_quorum(
    cluster: JoinedCluster, scrape_config: ScrapeConfig
) -> None:
    wait_for_healthy_leader(scrape_config)
    hosts = set(map(cluster.address, cluster.machines))
    assert eventually(lambda: set(scrape(scrape_config, "trimast_build_info")) == hosts)


def test_a_job_and_a_mesos_framework_outlive_killed_leaders(
    cluster: JoinedCluster, scrape_config: ScrapeConfig, tmp_path: Path
) -> None:
    # Each task waits until this pipe has a reader, so no task can finish before the last kill.
    ledger = tmp_path / "ledger"
    os.mkfifo(ledger)
    events = tmp_path / "events"
    starts = tmp_path / "starts"
    starts.touch()
    script = f"echo >> {starts}; echo instance $TRIMAST_TASK_NUMBER | tee -a {ledger}"
    options = ("--name", "array", "--count", str(INSTANCES), "--max-parallel", str(PARALLEL))
    cluster.run("submit", *options, "--cpus", "0.1", "--", "sh", "-c", script)
    machines = {cluster.address(machine): machine for machine in cluster.machines}

    with cluster.proxy() as url, run_framework(url, ledger=ledger, events=events) as scheduler:
        assert eventually(lambda: starts.read_text() == "\n" * PARALLEL)
        assert eventually(lambda: len(list_tasks(events, "TASK_RUNNING")) == MESOS_TASKS)
        first_epoch = max(scrape(scrape_config, EPOCH).values())
        for kill in range(KILLS):
            leader = machines[wait_for_healthy_leader(scrape_config)]
            cluster.kill(leader)
            # The other two masters accept a change, without the help of the killed one.
            cluster.run("submit", "--name", f"after-{kill}", "--cpus", "0.1", "--", "true")
            cluster.revive(leader)
        with open(os.open(ledger, os.O_RDONLY | os.O_NONBLOCK)) as reader:
            cluster.run("job", "wait", "array")
            assert scheduler.wait(WAIT_MAX_S) == 0
            writers = Counter(line.partition(" by ")[0] for line in reader.read().splitlines())

    instances = [f"instance {number}" for number in range(INSTANCES)]
    mesos_tasks = [f"t{number}" for number in range(MESOS_TASKS)]
    assert writers == Counter(instances + mesos_tasks)
    assert starts.read_text() == "\n" * INSTANCES
    assert cluster.run("logs", "array.0") == "instance 0\n"
    assert list_tasks(events, "TASK_FINISHED") == list_tasks(events, "TASK_RUNNING")
    assert len({event["framework_id"] for event in read_events(events, "registered")}) == 1
    assert read_events(events, "error") == []
    wait_for_healthy_leader(scrape_config)
    assert max(scrape(scrape_config, EPOCH).values()) >= first_epoch + KILLS
