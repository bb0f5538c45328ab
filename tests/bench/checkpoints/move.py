"""Times the move of a checkpoint, beside a plain copy with TLS and fsync.

python -m tests.bench.checkpoints.move [--mib 1024] [--rounds 5]

A move counts from the exit of one attempt to the start of the next on another agent. The attempt
has just written the file, and has not synced it. The copy runs between two processes.
"""

import argparse
import contextlib
import multiprocessing
import os
import socket
import statistics
import time
from pathlib import Path
from typing import Final

from tests.bench.build_cluster import BuildCluster, cluster_of
from tests.harness.conditions import eventually
from trimast.auth.own_identity import OwnIdentity
from trimast.model.identity import IdentityKind, host_name_of
from trimast.model.units import MIB

_SCRIPT: Final = """
if [ -e ckpt/weights ]; then date +%s.%N > "$1/resumed"; exit; fi
trap 'date +%s.%N > "$1/exited"; exit' TERM
cp --reflink=never "$1/weights" ckpt/weights
touch "$1/written"
sleep 1000 & wait
"""


def send(directory: Path, identity: Path, port: int) -> None:
    context = OwnIdentity(identity).client_context()
    with (
        socket.create_connection(("127.0.0.1", port)) as plain,
        context.wrap_socket(plain, server_hostname=host_name_of(IdentityKind.AGENT)) as connection,
        (directory / "weights").open("rb", buffering=0) as file,
    ):
        while chunk := file.read(MIB):
            connection.sendall(chunk)
        connection.recv(1)


def time_copy(cluster: BuildCluster, size_bytes: int) -> float:
    source, target = (machine / "agent/identity" for machine in cluster.agents)
    context = OwnIdentity(target).server_context()
    path = cluster.scratch / "copy"
    with socket.create_server(("127.0.0.1", 0)) as listener:
        arguments = (cluster.scratch, source, listener.getsockname()[1])
        sender = multiprocessing.get_context("spawn").Process(target=send, args=arguments)
        sender.start()
        plain, _ = listener.accept()
    began_s = time.monotonic()
    with context.wrap_socket(plain, server_side=True) as connection, path.open("wb", MIB) as file:
        while size_bytes:
            chunk = connection.recv(MIB)
            assert chunk
            size_bytes -= file.write(chunk)
        file.flush()
        os.fsync(file)
        took_s = time.monotonic() - began_s
    sender.join()
    path.unlink()
    return took_s


def time_move(cluster: BuildCluster, name: str) -> float:
    directory = cluster.scratch
    machines = cluster.joined.directory
    command = ("sh", "-c", _SCRIPT, "sh", str(directory))
    cluster.trimast(
        "submit", "--name", name, "--checkpoint", "ckpt", "--mem", "4096", "--", *command
    )
    assert eventually((directory / "written").exists)
    (directory / "written").unlink()
    cluster.trimast("job", "move", f"{name}.0")
    cluster.trimast("job", "wait", name)
    # Neither the deletion of the old copy nor the sync of the results may slow down the next round.
    assert eventually(lambda: not any(machines.glob("*/agent/**/record.v1")))
    [result] = machines.glob(f"**/{name}.0.1/runs/[0-9]*/ckpt/weights")
    result.unlink()
    return float((directory / "resumed").read_text()) - float((directory / "exited").read_text())


def compare(cluster: BuildCluster, mib: int, rounds: int) -> None:
    with (cluster.scratch / "weights").open("wb") as file:
        file.writelines([os.urandom(MIB)] * mib)
    (cluster.scratch / ".trimast-answers").write_text("omit weights\n")
    moves_s: list[float] = []
    copies_s: list[float] = []
    for number in range(rounds):
        os.sync()
        copies_s.append(time_copy(cluster, mib * MIB))
        os.sync()
        moves_s.append(time_move(cluster, f"round{number}"))
        print(f"move {moves_s[-1]:.2f} s  copy {copies_s[-1]:.2f} s", flush=True)
    move_s = statistics.median(moves_s)
    copy_s = statistics.median(copies_s)
    print(
        f"medians for {mib} MiB: move {move_s:.2f} s  copy {copy_s:.2f} s  {move_s / copy_s:.2f} x"
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    with cluster_of(masters=1, agents=2) as cluster, contextlib.chdir(cluster.scratch):
        compare(cluster, options.mib, options.rounds)


if __name__ == "__main__":
    main()
