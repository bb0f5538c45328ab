"""`python -m trimast.agent.launcher DIRECTORY IDLE_SECONDS [ROOT [BUILD]]`: runs a launcher.

ROOT is the path of its cgroups below each cgroup mount; without it, tasks get no cgroups. BUILD is
reported to agents. The launcher writes one byte to standard output once agents can connect.
"""

import os
import signal
import sys

from trimast.agent.launcher.cgroups.detection import find_groups
from trimast.agent.launcher.fork import UMASK
from trimast.agent.launcher.journal import Journal
from trimast.agent.launcher.journal_format import JournalVersionError
from trimast.agent.launcher.log import log
from trimast.agent.launcher.server import AnotherLauncher, Launcher, listen, lock_directory
from trimast.agent.launcher.task_cgroups import TaskCgroups
from trimast.process.system_calls import close_other_files

FAILED = 1
ALREADY_RUNNING = 75
_IGNORED_BY_PYTHON = {signal.SIGPIPE, signal.SIGXFSZ}


def main(directory: str, idle_s: str, root: str = "", build: str = "") -> int:
    """Run a launcher without a keeper."""
    close_inherited_files()
    return run_launcher(directory, idle_s, root, build)


def close_inherited_files() -> None:
    """Close the agent's open files, which tasks must not inherit."""
    close_other_files()


def run_launcher(directory: str, idle_s: str, root: str, build: str) -> int:
    """Serve agents, and return the exit code."""
    # A shell ignores signals for background jobs, and children inherit that. Tasks must not.
    for number in signal.valid_signals():
        if signal.getsignal(number) is signal.SIG_IGN and number not in _IGNORED_BY_PYTHON:
            signal.signal(number, signal.SIG_DFL)
    # Signals meant for the agent or its terminal must not terminate the launcher.
    for number in (signal.SIGHUP, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)
    # Tasks must not inherit the agent's umask.
    os.umask(UMASK)
    try:
        lock_directory(directory)
        journal = Journal(directory)
        listener = listen(directory)
        os.chdir("/")
        groups = find_groups(root)
        log(
            "launcher_started",
            pid=os.getpid(),
            launches=len(journal.launches),
            isolation=groups.kind,
            reason=groups.reason,
        )
        for damage in journal.damage:
            log("record_damaged", where=damage)
        _report_ready()
        cgroups = TaskCgroups(groups)
        launcher = Launcher(listener, journal, cgroups, idle_s=float(idle_s), build=build)
        launcher.serve()
    except AnotherLauncher:
        return ALREADY_RUNNING
    except (OSError, JournalVersionError) as error:
        # After a failed fsync, the disk's contents are unknown. The tasks keep running, and the
        # next launcher recovers them from the journal.
        log("launcher_failed", error=str(error))
        return FAILED
    log("launcher_ended")
    return 0


def _report_ready() -> None:
    devnull = os.open(os.devnull, os.O_WRONLY)
    os.write(1, b"!")
    os.dup2(devnull, 1)
    os.close(devnull)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
