"""A workflow of Toil with 30 jobs finishes while leaders are killed and stay away for a minute."""

import asyncio
import os
import shutil
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import pytest

from tests.conformance.outages import LEADER_WITHIN_S, killed_leaders, proxy_to
from tests.conformance.toil import install
from tests.harness.cluster.local_cluster import StartCluster
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of

HERE = Path(__file__).parent
JOBS = 30
FIRST_KILL_S = 20.0
AWAY_S = 60.0
DONE_WITHIN_S = 500

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not install.is_installed(), reason=install.SKIP_REASON),
]


@contextmanager
def a_follower(cluster: ClusterFile) -> Iterator[str]:
    leader = asyncio.run(leader_of(cluster, LEADER_WITHIN_S))
    yield next(master.http for master in cluster.masters if master != leader)


@pytest.mark.parametrize("through", [a_follower, proxy_to])
def test_a_workflow_needs_one_address(
    start_cluster: StartCluster,
    tmp_path: Path,
    through: Callable[[ClusterFile], AbstractContextManager[str]],
) -> None:
    cluster = start_cluster(masters=3, agents=2)
    ledger, store = tmp_path / "ledger", tmp_path / "store"
    # Toil sends all files beside it to its jobs, and accepts no package.
    (tmp_path / "workflow").mkdir()
    script = shutil.copy(HERE / "a_workflow.py", tmp_path / "workflow")
    # The executor is found where Toil is, if that is in an environment of its own.
    environment = {**os.environ, "TOIL_CHECK_ENV": "True", "VIRTUAL_ENV": str(install.DIRECTORY)}
    with (
        through(cluster) as address,
        killed_leaders(cluster, first_after_s=FIRST_KILL_S, away_s=AWAY_S, spare=address) as killed,
    ):
        done = subprocess.run(
            [
                *(str(install.PYTHON), str(script), f"file:{store}"),
                *("--batchSystem", "mesos", "--mesosEndpoint", address, "--disableCaching"),
                *("--count", str(JOBS), "--ledger", str(ledger)),
            ],
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=DONE_WITHIN_S,
            check=False,
        )
    print(f"{len(killed)} leaders killed")
    assert done.returncode == 0, done.stdout[-5000:]
    assert killed
    assert Counter(ledger.read_text().split()) == Counter(map(str, range(JOBS)))
