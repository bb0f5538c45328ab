"""Choices and limits in the description of a job.

The command line shows them, so this file imports little.
"""

from enum import StrEnum
from typing import Final

COUNT_MAX: Final = 1_000_000
CALLS_MAX: Final = 1_000_000_000
CALLERS_MAX: Final = 10_000
"""The most instances of a job with `calls`."""
ROTATED: Final = ".rotated."
"""Older output is in `stdout.rotated.1` and so on. Tasks name their own files like `stdout.1`."""
EARLIER_MAX: Final = 250
"""How many attempts of a job the masters keep besides the latest of each instance."""
LOST_MAX: Final = 2_000
"""The most lost results in one request to retry a job."""
ONLY_LOGS: Final = "trimast.only_logs"
"""The label of a job whose results reach its client in another way, so that nobody fetches them."""
PORTS_MAX: Final = 20
VOLUMES_MAX: Final = 20
MEMORY_MIB: Final = 128
"""The memory request of a job that names none."""
STOP_GRACE_S: Final = 60
"""By default, the longest grace period of a task that stops with its agent."""
KILL_GRACE_S: Final = 30
STOPPED_UPLOAD_MS: Final = 10_000
"""The time for the upload of a task that was stopped, since somebody waits for its resources."""
KILL_SIGNALS: Final = ("SIGTERM", "SIGINT", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2")
LOOPBACK_VARIABLE: Final = "TRIMAST_OWN_LOOPBACK"
"""Asks an agent to give a task a loopback of its own. Older agents would refuse a new field."""
ENVIRONMENT_ARCHIVE: Final = ".trimast-environment.tar"
"""The `output_file` of the URI that holds the pins and wheels of a job's Python environment."""
BUILD_LOG: Final = "environment-build.log"
"""The file in the sandbox with the output of a failed build."""
BUILD_FAILED: Final = "its environment cannot be built"
"""A part of the message of an attempt whose build has failed."""


class Network(StrEnum):
    HOST = "host"
    """The machine's network, with its addresses and ports."""
    NONE = "none"
    """An empty network namespace with only a loopback interface."""
    BRIDGE = "bridge"
    """An address of its own, behind a bridge of the machine."""


class Strategy(StrEnum):
    """How the scheduler chooses among the agents that have room for an instance."""

    PACK = "pack"
    """The fullest one, so that large gaps remain for large tasks."""
    SPREAD = "spread"
    """The one with the fewest instances of the job, then the emptiest."""
    BALANCE = "balance"
    """The emptiest one, by its scarcest resource."""


class Overlap(StrEnum):
    """What happens if an earlier run has not finished when the next one is due."""

    SKIP = "skip"
    """The next one does not start."""
    ALLOW = "allow"
    """Both run."""
    REPLACE = "replace"
    """The earlier one is cancelled."""


class OomPolicy(StrEnum):
    """What happens to an instance when the kernel kills one of its processes for lack of memory."""

    KILL = "kill"
    """All of its processes are killed, and the attempt fails."""
    CONTINUE = "continue"
    """The other processes continue, and the main process decides the outcome."""


class Surge(StrEnum):
    """Whether a new instance of a service starts before the one that it replaces is stopped."""

    AUTO = "auto"
    """Where there is room, unless the service has a writable volume, which both would use."""
    ALWAYS = "always"
    """Where there is room."""
    NEVER = "never"


SHARED_DIRECTORY_VARIABLE: Final = "TRIMAST_SHARED_DIRECTORY"
"""A job sets this variable if it writes to a shared directory that none of its fields names."""


SLURM_IDS: Final = "TRIMAST_SLURM_IDS"
"""A job asks for numeric ids by setting this variable to "". The leader fills in the ids of the job
and of the instance, with a space between them."""


BATCH_ENTRY: Final = ("/bin/bash", "-c", 'eval "$TRIMAST_SLURM_RUNTIME"', "slurm-job")
"""The words that precede the command of a Slurm script."""
SLURM_SCRIPT: Final = "TRIMAST_SLURM_SCRIPT"
"""The variable with the copy of a Slurm script."""
SLURM_GRACE_S: Final = "TRIMAST_SLURM_GRACE_S"
"""The time from the SIGTERM of `scontrol requeue` to its SIGKILL."""
SLURM_REQUEUE: Final = "TRIMAST_SLURM_REQUEUE"
"""The variable with the exit code by which a Slurm script asks for another attempt."""
SLURM_SIGNAL: Final = "TRIMAST_SLURM_SIGNAL"
"""The variable with the delay in seconds, the signal and the target of `#SBATCH --signal`."""
TIME_LIMIT_FILE: Final = ".trimast-time-limit"
"""The file in the sandbox of a task with `SLURM_SIGNAL` that has its time limit in seconds."""
SLURM_MAIL: Final = "slurm_mail"
"""The key with the fields for `--mail-user`, which a client sends only if mail is set up."""
