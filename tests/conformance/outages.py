"""Kills or freezes masters, and runs `trimast proxy`, for clients that must not notice."""

import asyncio
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Final

from trimast.local.cluster_file import ClusterFile, Master
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member, revive
from trimast.local.processes import send

LEADER_WITHIN_S: Final = 20.0


@contextmanager
def killed_leaders(
    cluster: ClusterFile, *, first_after_s: float, away_s: float, spare: str = ""
) -> Iterator[list[str]]:
    """Each stays away until the next one is killed. Yields the list of their ids, which grows.

    Args:
        spare: HTTP address of a master that is not killed, as it is the only one that a client
            knows.
    """
    killed: list[str] = []
    is_over = threading.Event()

    def kill() -> None:
        while not is_over.wait(away_s if killed else first_after_s):
            asyncio.run(revive(cluster.directory))
            leader = asyncio.run(leader_of(cluster, LEADER_WITHIN_S))
            if leader.http != spare:
                kill_member(cluster_in(cluster.directory), leader.id)
                killed.append(leader.id)

    thread = threading.Thread(target=kill)
    thread.start()
    try:
        yield killed
    finally:
        is_over.set()
        thread.join()


@contextmanager
def frozen_masters(masters: Iterable[Master]) -> Iterator[None]:
    """Stop the processes of these masters during the block."""
    processes = [master.process for master in masters if master.process is not None]
    try:
        for process in processes:
            assert send(process, signal.SIGSTOP)
        yield
    finally:
        for process in processes:
            send(process, signal.SIGCONT)


@contextmanager
def proxy_to(cluster: ClusterFile, *options: str) -> Iterator[str]:
    """Yields its address, host:port."""
    command = [sys.executable, "-m", "trimast.cli", "proxy", "--port", "0", *options]
    with subprocess.Popen(
        [*command, "--dir", str(cluster.directory)], stderr=subprocess.PIPE, text=True
    ) as process:
        assert process.stderr is not None
        try:
            first = process.stderr.readline()
            found = re.search(r" at http://(\S+);", first)
            assert found is not None, first
            reading = threading.Thread(target=process.stderr.read)
            reading.start()
            yield found[1]
        finally:
            process.terminate()
            reading.join()
