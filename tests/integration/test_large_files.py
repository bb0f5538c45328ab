"""A model of 1 GiB travels with a project, through masters with certificates."""

import hashlib
import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster import joined_cluster
from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.conditions import eventually

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

MIB = 1024 * 1024


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[JoinedCluster]:
    """Three masters, and no agent yet."""
    monkeypatch.setattr(joined_cluster, "WAIT_MAX_S", 240)
    cluster = JoinedCluster(tmp_path)
    cluster.variables["XDG_CACHE_HOME"] = str(tmp_path / "cache")
    try:
        cluster.set_up("init", "--cluster", "prod")
        for _ in range(2):
            cluster.set_up("join", cluster.token("master"))
        cluster.log_in("ann", "developer")
        yield cluster
    finally:
        cluster.close()
        for path in tmp_path.rglob("*"):
            if path.is_file() and path.lstat().st_size > 100 * MIB:
                path.unlink()


def read_peak_mib(pid: int) -> int:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) // 1024


def list_large_inodes(machine: Path) -> set[int]:
    found = (path.stat() for path in machine.glob("**/content/*.ann"))
    return {info.st_ino for info in found if info.st_size > MIB}


def test_a_model_is_streamed_once_and_survives_the_leader(cluster: JoinedCluster) -> None:
    project = cluster.directory / "project"
    project.mkdir()
    (project / "run.sh").write_text("sha256sum model")
    with (project / "model").open("w+b") as model:
        for number in range(1024):
            os.pwrite(model.fileno(), os.urandom(8), (number + 1) * MIB - 8)
        sha256 = hashlib.file_digest(model, "sha256").hexdigest()
    job = ("--project", str(project), "--", "sh", "run.sh")
    leader = cluster.leader()
    survivors = [machine for machine in cluster.machines if machine != leader]

    cluster.run("submit", "--name", "first", *job, user="ann")
    assert read_peak_mib(cluster.pid(leader)) < 300
    cluster.kill(leader)
    cluster.set_up("join", cluster.token("agent"))
    cluster.run("job", "wait", "first", user="ann")
    assert sha256 in cluster.run("logs", "first", user="ann")

    assert eventually(lambda: all(map(list_large_inodes, survivors)))
    copies = list(map(list_large_inodes, survivors))
    (project / "run.sh").write_text("wc -c model")
    assert cluster.run("run", *job, user="ann") == f"{1024 * MIB} model\n"
    assert list(map(list_large_inodes, survivors)) == copies
    assert max(read_peak_mib(cluster.pid(machine)) for machine in survivors) < 300
