"""A real Slurm with one node, from the packages of Debian.

It needs root, and a machine with an IPv4 address besides 127.0.0.1, or it resolves no address.
"""

import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.harness.conditions import eventually

CONFIGURATION = """\
ClusterName=test
SlurmctldHost={host}(127.0.0.1)
SlurmctldPort={port}
SlurmdPort={node_port}
AuthType=auth/munge
AuthInfo=socket={directory}/munge.socket
SlurmUser=root
StateSaveLocation={directory}/state
SlurmdSpoolDir={directory}/spool
SlurmctldPidFile={directory}/slurmctld.pid
SlurmdPidFile={directory}/slurmd.pid
ProctrackType=proctrack/{tracking}
TaskPlugin=task/none
MpiDefault=none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU_Memory
SlurmdParameters=config_overrides
SchedulerParameters=batch_sched_delay=0,sched_interval=1
CommunicationParameters=NoInAddrAny,NoCtldInAddrAny
ReturnToService=2
MaxJobCount={jobs_max}
NodeName={host} NodeAddr=127.0.0.1 CPUs={cpus} RealMemory=16000
PartitionName=batch Nodes=ALL Default=YES State=UP
"""


class Slurm:
    def __init__(self, directory: Path) -> None:
        self.configuration = directory / "slurm.conf"
        self.environment = {**os.environ, "SLURM_CONF": str(self.configuration)}

    def run(self, *command: str) -> str:
        done = subprocess.run(command, env=self.environment, capture_output=True, check=False)
        return done.stdout.decode()


@contextmanager
def start_slurm(
    directory: Path,
    *,
    tracking: str = "linuxproc",
    port: int = 26817,
    cpus: int = 16,
    jobs_max: int = 10_000,
) -> Iterator[Slurm]:
    """Run Slurm, which finds the processes of a job by `tracking`: linuxproc or cgroup.

    It listens on `port` and the next one. Test files run in parallel, so each needs its own.
    """
    for name in ("state", "spool"):
        (directory / name).mkdir(parents=True)
    slurm, host = Slurm(directory), socket.gethostname().partition(".")[0]
    configuration = CONFIGURATION.format(
        host=host,
        directory=directory,
        tracking=tracking,
        port=port,
        node_port=port + 1,
        cpus=cpus,
        jobs_max=jobs_max,
    )
    slurm.configuration.write_text(configuration)
    (directory / "cgroup.conf").write_text("CgroupPlugin=autodetect\n")
    (directory / "munge.key").touch(0o600)
    (directory / "munge.key").write_bytes(os.urandom(64))
    files = (f"--{name}-file={directory}/munge.{name}" for name in ("key", "pid", "seed"))
    daemons: list[subprocess.Popen[bytes]] = []

    def start(*command: str) -> None:
        with (directory / f"{command[0]}.log").open("w") as log:
            daemons.append(subprocess.Popen(command, env=slurm.environment, stdout=log, stderr=log))

    try:
        start("munged", "--foreground", "--force", f"--socket={directory}/munge.socket", *files)
        assert eventually((directory / "munge.socket").exists, within_s=10)
        start("slurmctld", "-D")
        start("slurmd", "-D")
        assert eventually(lambda: slurm.run("sinfo", "-ho", "%t").strip() == "idle", within_s=30)
        yield slurm
    finally:
        if slurm.run("squeue", "-h"):
            slurm.run("scancel", "--me")
            eventually(lambda: not slurm.run("squeue", "-h"), within_s=10)
        for daemon in reversed(daemons):
            daemon.terminate()
            daemon.wait()
        with suppress(OSError):
            os.rmdir(f"/sys/fs/cgroup/freezer/slurm_{host}")
