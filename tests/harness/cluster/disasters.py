"""Destroys masters of a local cluster, and recovers the quorum."""

import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import cluster_in, kill_member


def trimast(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "trimast.cli", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    return done


def lose(cluster: ClusterFile, master_ids: Sequence[str], *, data: bool = True) -> None:
    for master_id in master_ids:
        kill_member(cluster_in(cluster.directory), master_id)
        if data:
            shutil.rmtree(cluster.directory / master_id)


def restore(cluster: ClusterFile, backup: Path) -> None:
    peers = ",".join(f"{m.id}={m.raft}/{m.grpc}/{m.http}" for m in cluster.masters)
    started_at = str(int(time.time()))
    for master in cluster.masters:
        data_dir = cluster.directory / master.id
        flags = ["--data-dir", str(data_dir), "--id", master.id, "--peers", peers]
        trimast("restore", str(backup), *flags, "--started-at", started_at)


def recover(data_dir: Path, plan: Path) -> None:
    trimast("recover", "plan", str(data_dir), "--out", str(plan))
    trimast("recover", "apply", "--data-dir", str(data_dir), "--plan", str(plan), "--yes")
