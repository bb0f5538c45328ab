"""Dask runs on real agents."""

import asyncio
import json
import os
import signal
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil
import pytest

from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.conditions import eventually
from tests.harness.faults.dead_machine import kill_machine
from trimast import jobs
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member, revive
from trimast.net.client.short_http import open_socket

pytestmark = pytest.mark.long


@contextmanager
def dask_on(cluster: ClusterFile, n_workers: int, **options: Any) -> Iterator[Any]:
    """Yield a client with this many workers, and check that no job is left afterwards."""
    from distributed import Client

    from trimast.dask import TrimastCluster

    options = {"masters": cluster.master_addresses, "memory": 500, **options}
    with TrimastCluster(n_workers, **options) as dask, Client(dask) as client:
        if n_workers:
            client.wait_for_workers(n_workers, 60)
        yield client
    assert eventually(lambda: not unfinished(cluster))


def unfinished(cluster: ClusterFile) -> list[jobs.Job]:
    return jobs.list_jobs(masters=cluster.master_addresses)


def variable(client: Any, name: str) -> list[str]:
    return list(client.run(lambda: os.environ[name]).values())


def test_scaling_down_keeps_results(shared_cluster: ClusterFile) -> None:
    with dask_on(shared_cluster, 2, cores=2, memory="0.5G", keep_scattered=False) as client:
        workers = client.scheduler_info(n_workers=-1)["workers"]
        assert [(w["nthreads"], w["memory_limit"]) for w in workers.values()] == [(2, 2**29)] * 2
        assert client.submit(os.getcwd).result() == os.getcwd()
        assert client._repr_html_()
        # Scattered data cannot be computed again.
        data = [client.scatter(address, workers=[address]) for address in workers]
        client.cluster.scale(1)
        assert eventually(lambda: len(unfinished(shared_cluster)) == 1)
        assert client.gather(data) == list(workers)
        client.cluster.scale(0)
        assert eventually(lambda: not unfinished(shared_cluster), within_s=15)


def test_nanny_plugins_reach_running_workers_and_their_replacements(
    shared_cluster: ClusterFile, tmp_path: Path
) -> None:
    from distributed import Environ, UploadDirectory

    (package := tmp_path / "uploaded").mkdir()
    (package / "__init__.py").write_text("import os; COLOR = os.environ.get('COLOR')")
    with dask_on(shared_cluster, 1, env={"OMP_NUM_THREADS": "3"}) as client:

        def import_color() -> Any:
            return client.submit(lambda: __import__("uploaded").COLOR, pure=False).result(60)

        client.register_plugin(UploadDirectory(str(package), skip_words=()))
        assert import_color() is None
        client.register_plugin(Environ({"COLOR": "red"}))
        assert import_color() == "red"
        [address] = client.run(os.getpid, nanny=True)
        assert client.restart_workers([address]) == {address: "OK"}
        assert address not in client.nthreads()
        client.restart()
        assert import_color() == "red"
        assert variable(client, "OMP_NUM_THREADS") == ["3"]


def test_workers_that_run_together_have_the_same_code(
    shared_cluster: ClusterFile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("trimast.dask.job.UPLOAD_REUSE_S", 0)
    (tmp_path / "edited.py").write_text("VERSION = 'first'")
    with dask_on(shared_cluster, 1, project=str(tmp_path), requirements=["none"]) as client:

        def versions_of(workers: int) -> list[str]:
            client.cluster.scale(workers)
            client.wait_for_workers(workers, 60)
            return list(client.run(lambda: __import__("edited").VERSION).values())

        (tmp_path / "edited.py").write_text("VERSION = 'second'")
        assert versions_of(2) == ["first", "first"]
        client.cluster.scale(0)
        assert eventually(lambda: not unfinished(shared_cluster))
        assert versions_of(1) == ["second"]


def test_adaptive_scaling_works_inside_a_running_event_loop(shared_cluster: ClusterFile) -> None:
    async def cell() -> None:
        with dask_on(shared_cluster, 0) as client:
            client.cluster.adapt(maximum=2, interval="100ms")
            assert list(client.get_executor().map(pow, [2, 3], [4, 5])) == [16, 243]
            assert eventually(lambda: not unfinished(shared_cluster))

    asyncio.run(cell())


def test_the_asynchronous_interface_works(shared_cluster: ClusterFile) -> None:
    from distributed import Client

    from trimast.dask import TrimastCluster

    async def compute() -> Any:
        async with (
            TrimastCluster(1, masters=shared_cluster.master_addresses, asynchronous=True) as dask,
            Client(dask, asynchronous=True) as client,
        ):
            return await client.submit(pow, 2, 5)

    assert asyncio.run(compute()) == 32


@pytest.mark.parametrize("cause", ["drain", "preemption"])
def test_the_results_of_the_only_worker_are_moved(start_cluster: StartCluster, cause: str) -> None:
    cluster = start_cluster(masters=1, agents=2)
    with dask_on(cluster, 1, keep_scattered=False) as client:
        data = client.scatter("irreplaceable")
        [agent] = variable(client, "MESOS_AGENT_ID")
        [job] = variable(client, "TRIMAST_JOB")
        # A restart stops a task in the same way as a preemption.
        stop = ["agent", "drain", agent] if cause == "drain" else ["job", "restart", job]
        command = [sys.executable, "-m", "trimast.cli", *stop, "--dir", str(cluster.directory)]
        subprocess.run(command, check=True)
        assert eventually(
            lambda: job not in [each.name for each in unfinished(cluster)], within_s=25
        )
        assert data.result() == "irreplaceable"
        assert eventually(lambda: len(unfinished(cluster)) == 1)


def test_a_crashed_worker_and_its_scattered_data_are_replaced(shared_cluster: ClusterFile) -> None:
    import numpy as np

    with dask_on(shared_cluster, 1) as client:
        pid = client.submit(os.getpid, pure=False).result()
        data = client.scatter({"array": np.arange(10**7), "list": [1, "a"], "number": 3})
        assert client.run_on_scheduler(
            lambda dask_scheduler: dask_scheduler.tasks["array"].group.span_id
        )
        os.kill(pid, signal.SIGKILL)
        assert client.submit(os.getpid, pure=False).result(60) != pid
        assert client.submit(np.sum, data["array"]).result() == np.arange(10**7).sum()
        assert client.gather([data["list"], data["number"]]) == [[1, "a"], 3]


def test_workers_that_cannot_start_are_reported(shared_cluster: ClusterFile) -> None:
    from distributed.scheduler import NoWorkerError

    with pytest.raises(ValueError, match="color"), dask_on(shared_cluster, 1, color=2):
        pass
    with dask_on(shared_cluster, 0, python="/no/python") as client:
        client.cluster.scale(1)
        with pytest.raises(jobs.JobFailed, match="/no/python"):
            client.wait_for_workers(1, 60)
        with pytest.raises(NoWorkerError):
            client.submit(int).result(60)
    elsewhere = {"contact_address": "tls://127.0.0.1:1"}
    with (
        pytest.raises(jobs.JobFailed, match=r"cannot reach the Dask scheduler .*`host`"),
        dask_on(shared_cluster, 1, scheduler_options=elsewhere),
    ):
        pass


def test_an_exception_stops_the_other_calls_of_joblib(shared_cluster: ClusterFile) -> None:
    import joblib

    with dask_on(shared_cluster, 1) as client, joblib.parallel_config(backend="dask"):
        with pytest.raises(ValueError, match="non-negative"):
            joblib.Parallel(n_jobs=2)(joblib.delayed(time.sleep)(s) for s in [-1] * 2 + [600] * 99)
        executor = client.get_executor(pure=False)
        futures = [executor.submit(time.sleep, 600) for _ in range(48)]
        assert all(future.cancel() for future in futures)


SLEEPER = """
import sys, time, joblib
from distributed import Client
from trimast.dask import TrimastCluster

def sleep(path=sys.argv[2]):
    open(path, "w").close()
    time.sleep(600)

client = Client(TrimastCluster(3, cpus=3, memory=500, masters=sys.argv[1]))
with joblib.parallel_config(backend="dask", wait_for_workers_timeout=60):
    joblib.Parallel(n_jobs=-1)(joblib.delayed(sleep)() for _ in range(100))
"""


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_busy_and_queued_workers_do_not_outlive_their_client(
    shared_cluster: ClusterFile, tmp_path: Path, number: int
) -> None:
    masters, started = ",".join(shared_cluster.master_addresses), tmp_path / "started"
    command = [sys.executable, "-P", "-c", SLEEPER, masters, str(started)]
    with subprocess.Popen(command, start_new_session=True) as program:
        try:
            assert eventually(started.exists)
            states = jobs.states(unfinished(shared_cluster))
            assert sorted(states.values()) == ["running", "waiting", "waiting"]
        finally:
            os.killpg(program.pid, number)
    assert eventually(lambda: not unfinished(shared_cluster), within_s=15)


def test_a_grid_search_survives_two_leaders_and_a_machine(start_cluster: StartCluster) -> None:
    import joblib
    from sklearn.datasets import make_regression
    from sklearn.linear_model import Ridge
    from sklearn.model_selection import GridSearchCV

    cluster = start_cluster(masters=3, agents=3, resources="cpus:1;mem:2048")
    x, y = make_regression(250_000, 50, noise=10, random_state=0)  # 100 MB
    search = GridSearchCV(Ridge(), {"alpha": [1, 1e2, 1e3, 1e4, 1e5, 1e6]}, cv=3, n_jobs=-1)

    def kill_leader() -> None:
        kill_member(cluster_in(cluster.directory), asyncio.run(leader_of(cluster, 20)).id)

    def fit() -> None:
        with joblib.parallel_config(backend="dask"):
            search.fit(x, y)

    async def fit_and_kill(client: Any) -> None:
        sandbox = Path(variable(client, "MESOS_SANDBOX")[0])
        fitting = asyncio.get_running_loop().run_in_executor(None, fit)
        assert eventually(lambda: all(client.processing().values()))
        await asyncio.to_thread(kill_leader)
        kill_machine(cluster_in(cluster.directory), sandbox)
        assert not fitting.done()
        await revive(cluster.directory)
        await asyncio.to_thread(kill_leader)
        await fitting

    with dask_on(cluster, 2, memory="1500M") as client:
        asyncio.run(fit_and_kill(client))
        client.wait_for_workers(2, 60)
    scores = list(search.cv_results_["mean_test_score"])
    expected = search.set_params(n_jobs=1).fit(x, y).cv_results_["mean_test_score"]
    assert scores == pytest.approx(list(expected))


SHARED = """
import json, os, sys
from distributed import Client
from trimast.dask import TrimastCluster

with TrimastCluster(1, memory=500) as cluster, Client(cluster) as client:
    client.wait_for_workers(1, 60)
    pid = client.submit(os.getpid).result()
    key = cluster.security.tls_worker_key.splitlines()[3]
    print(json.dumps([pid, key, *cluster.plan]), flush=True)
    sys.stdin.read()
"""


def test_other_users_get_neither_the_key_nor_a_connection(tmp_path: Path) -> None:
    with closing(JoinedCluster(tmp_path)) as cluster:
        cluster.set_up("init", "--cluster", "prod")
        cluster.set_up("join", cluster.token("agent"))
        cluster.log_in("ada", "developer")
        with cluster.begin_python(SHARED, user="ada") as program:
            assert program.stdout is not None
            pid, key, job = json.loads(program.stdout.readline())
            name = f"ada/{job}"
            shown = cluster.run("job", "show", name, "--json") + cluster.run("logs", name)
            assert key not in shown + str(psutil.Process(pid).environ())
            ports = [
                connection.laddr[1]
                for process in (pid, program.pid)
                for connection in psutil.Process(process).net_connections()
                if connection.status == "LISTEN"
            ]
            assert len(set(ports)) == 3, "those of the scheduler, the worker and its nanny"
            for port in ports:
                stranger = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                stranger.check_hostname, stranger.verify_mode = False, ssl.CERT_NONE
                with (
                    open_socket(f"127.0.0.1:{port}", stranger, "127.0.0.1", 10) as connection,
                    suppress(ssl.SSLError, ConnectionError),
                ):
                    assert connection.recv(1) == b""
        assert program.returncode == 0
        assert job not in cluster.run("jobs")
