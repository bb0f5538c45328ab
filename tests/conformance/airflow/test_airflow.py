"""Two DAGs of Airflow finish, in containers, while a leader is killed every ten seconds."""

import json
import os
import shutil
import signal
import sqlite3
import subprocess
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from random import Random

import pytest

from tests.conformance.airflow import install
from tests.conformance.outages import killed_leaders, proxy_to
from tests.harness.agent.container_node import real_rules, why_no_real_podman
from tests.harness.cluster.local_cluster import StartCluster
from trimast.local.lifecycle import free_ports
from trimast.local.startup import SETTINGS_NAME

HERE = Path(__file__).parent
IMAGE = "localhost/trimast-test-airflow"
VOLUMES = ("trimast-test-dags", "trimast-test-logs")
PROCESSES = ("api-server", "dag-processor", "scheduler")
AWAY_S = 10.0
DONE_WITHIN_S = 500

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not install.is_installed(), reason=install.SKIP_REASON),
]


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Path]:
    """The directory of Airflow, with an empty image and the volumes that the provider wants.

    Request this fixture before `start_cluster`: if podman removes volumes while their containers
    exit, both wait for each other.
    """
    reason = why_no_real_podman()
    if reason:
        pytest.skip(reason)
    home, root = tmp_path / "airflow", tmp_path / "root"
    for name in ("tmp", "proc", "sys", "dev", "etc", "run", "var"):
        (root / name).mkdir(parents=True)
    for name in ("bin", "lib", "lib64"):
        (root / name).symlink_to(f"usr/{name}")
    (root / "etc" / "passwd").write_text("root:x:0:0::/tmp:/bin/sh\n")  # Airflow asks for its name.
    podman("import", shutil.make_archive(str(tmp_path / "image"), "tar", root), IMAGE)
    for volume, name in zip(VOLUMES, ("dags", "logs"), strict=True):
        (home / name).mkdir(parents=True)
        bound = ("--opt=type=none", "--opt=o=bind", f"--opt=device={home / name}")
        podman("volume", "create", *bound, volume)
    (home / "docker.sock").touch()
    shutil.copy(HERE / "two_flows.py", home / "dags")
    yield home
    podman("volume", "rm", "--force", *VOLUMES)


def podman(*arguments: str) -> None:
    command = ("podman", *real_rules().args, *arguments)
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)


def test_dags_finish_while_leaders_are_killed(
    home: Path, start_cluster: StartCluster, tmp_path: Path
) -> None:
    (tmp_path / "cluster").mkdir()
    (tmp_path / "cluster" / SETTINGS_NAME).write_text(agent_settings(home))
    cluster = start_cluster(masters=3, agents=2, resources="cpus:4;mem:4096;disk:4096")
    with (
        proxy_to(cluster) as address,
        killed_leaders(cluster, first_after_s=AWAY_S, away_s=AWAY_S) as killed,
        running_airflow(home, airflow_settings(home, address)),
    ):
        deadline_s = time.monotonic() + DONE_WITHIN_S
        while len(found := states(home)) < 2 or not set(found) <= {"success", "failed"}:
            assert time.monotonic() < deadline_s, found
            time.sleep(1)
    print(f"{len(killed)} leaders killed")
    assert found == ["success", "success"]
    assert killed


def states(home: Path) -> list[str]:
    """Of the runs of all DAGs."""
    with closing(sqlite3.connect(f"file:{home}/airflow.db?mode=ro", uri=True)) as database:
        return [state for (state,) in database.execute("SELECT state FROM dag_run")]


def agent_settings(home: Path) -> str:
    """The image has no programs: tasks use those of this machine."""
    python = install.DIRECTORY / "bin" / "python"
    directories = ("/usr", python.resolve().parents[1], install.DIRECTORY)
    mounts = [f"--volume {directory}:{directory}:ro" for directory in directories]
    limits = "--ulimit nofile=1024:1024 --ulimit nproc=1000:1000"
    allowed = ["group-add=0", *(f"volume={volume}" for volume in VOLUMES)]
    return f"""[agent]
image_pull = "never"
podman_args = "{" ".join(real_rules().args)}"
podman_run_args = "{limits} {" ".join(mounts)} --volume {home}:{home}"
podman_parameters = {json.dumps(allowed)}
volume_host_roots = ["{home}"]
"""


def airflow_settings(home: Path, master: str) -> Mapping[str, str]:
    """What the documents of the provider ask for."""
    [port] = free_ports(1, Random())
    of_tasks = {"PATH": f"{install.DIRECTORY}/bin:/usr/bin", "AIRFLOW_HOME": str(home)}
    listed = [{"name": name, "value": value} for name, value in of_tasks.items()]
    provider = {
        "MASTER": master,
        "FRAMEWORK_NAME": "airflow",
        "MESOS_ATTRIBUTES": "[]",
        "AUTHENTICATE": "False",
        "CHECKPOINT": "False",
        "FAILOVER_TIMEOUT": "600",
        "API_USERNAME": "me",
        "API_PASSWORD": "secret",
        "TASK_CPU": "0.5",
        "TASK_MEMORY": "512",
        "TASK_DISK": "100",
        "DOCKER_IMAGE_SLAVE": IMAGE,
        "DOCKER_ENVIRONMENT": json.dumps(listed),
        "DOCKER_SOCK": f"{home}/docker.sock",
        "DOCKER_USER_GROUP_ID": "0",
        "DOCKER_VOLUME_DRIVER": "local",
        "DOCKER_VOLUME_DAG_NAME": VOLUMES[0],
        "DOCKER_VOLUME_DAG_CONTAINER_PATH": f"{home}/dags",
        "DOCKER_VOLUME_LOGS_NAME": VOLUMES[1],
        "DOCKER_VOLUME_LOGS_CONTAINER_PATH": f"{home}/logs",
    }
    executor = "avmesos_airflow_provider.executors.mesos_executor.MesosExecutor"
    own = {
        "CORE__EXECUTOR": executor,
        "CORE__LOAD_EXAMPLES": "False",
        "CORE__FERNET_KEY": "",
        "CORE__EXECUTION_API_SERVER_URL": f"http://127.0.0.1:{port}/execution/",
        "API__HOST": "127.0.0.1",
        "API__PORT": str(port),
        "API__WORKERS": "1",
        "API__SECRET_KEY": "k" * 64,
        "API_AUTH__JWT_SECRET": "s" * 64,
        "API_AUTH__JWT_ALGORITHM": "HS512",
        "API_AUTH__JWT_EXPIRATION_TIME": "86400",
        "API_AUTH__JWT_AUDIENCE": "airflow",
        **{f"MESOS__{name}": value for name, value in provider.items()},
    }
    return of_tasks | {f"AIRFLOW__{name}": value for name, value in own.items()}


@contextmanager
def running_airflow(home: Path, settings: Mapping[str, str]) -> Iterator[None]:
    program, environment = install.DIRECTORY / "bin" / "airflow", {**os.environ, **settings}
    with ExitStack() as stack:

        def start(*command: str) -> "subprocess.Popen[bytes]":
            log = stack.enter_context((home / f"{command[0]}.log").open("wb"))
            return subprocess.Popen(
                [program, *command],
                env=environment,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

        assert start("db", "migrate").wait() == 0
        for name in PROCESSES:
            process = start(name)
            stack.callback(process.wait)
            stack.callback(os.killpg, process.pid, signal.SIGKILL)
        yield
