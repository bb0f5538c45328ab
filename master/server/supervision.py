"""Finds out what restarts this master after a drill, and kills or freezes its process."""

import os
import select
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import Final

from trimast.process.modules import module_command
from trimast.process.system_calls import signal_self_after, spawn_session

TIMEOUT_S: Final = 10.0
_RESTARTS_AFTER_KILL: Final = frozenset({"always", "on-failure", "on-abnormal", "on-abort"})


class Supervision:
    """The means by which this master's process is killed, frozen and brought back.

    Args:
        supervisor: The setting of that name.
        local_dir: The directory of the cluster of `trimast up`, which records the pids.
    """

    def __init__(self, supervisor: str, master_id: str, local_dir: Path | None) -> None:
        self._supervisor = supervisor
        self._master_id = master_id
        self._local_dir = local_dir

    def validate_kill(self) -> str | None:
        """Return why this master would not return after a kill, or None. It may block."""
        if self._supervisor != "systemd" or is_restarted_by(_show_own_unit(), os.getpid()):
            return None
        return (
            f"nothing would restart {self._master_id}: run it under systemd with Restart=always, "
            "or set supervisor to 'external' if an orchestrator restarts it, or to 'self' if you "
            "start it by hand"
        )

    def validate_freeze(self) -> str | None:
        if os.getpid() != 1:
            return None
        return f"{self._master_id} cannot freeze itself as process 1: give its container an init"

    def prepare_kill(self) -> None:
        """Start the restarter, if one is needed, and block until it watches. Raises OSError."""
        if self._supervisor != "self":
            return
        watched = [str(os.getpid()), self._master_id, str(self._local_dir or "")]
        command = [*module_command("trimast.local.restarter"), *watched, *sys.orig_argv[1:]]
        reader, writer = os.pipe()
        try:
            try:
                spawn_session(sys.executable, command, os.environ, files=(writer,))
            finally:
                os.close(writer)
            if not select.select([reader], [], [], TIMEOUT_S)[0] or not os.read(reader, 1):
                raise OSError("its restarter did not start; see its log")
        finally:
            os.close(reader)

    def kill(self) -> None:
        os.kill(os.getpid(), signal.SIGKILL)
        os._exit(128 + signal.SIGKILL)  # Process 1 of a container cannot signal itself.

    def freeze(self, seconds: int) -> None:
        """Stop all threads. The kernel continues them, even if the client has disappeared."""
        with signal_self_after(signal.SIGCONT, seconds):
            signal.raise_signal(signal.SIGSTOP)


def is_restarted_by(unit_properties: str, pid: int) -> bool:
    """Return whether systemd restarts this process, given the output of `systemctl show`."""
    unit = dict(line.partition("=")[::2] for line in unit_properties.splitlines())
    return unit.get("MainPID") == str(pid) and unit.get("Restart") in _RESTARTS_AFTER_KILL


def _show_own_unit() -> str:
    """Return the properties of the systemd service of this process, or "" if there is none."""
    systemctl = shutil.which("systemctl")
    if systemctl is None or "INVOCATION_ID" not in os.environ:
        return ""
    try:
        cgroups = Path("/proc/self/cgroup").read_text(encoding="utf-8")
        units = [
            name for name in cgroups.replace("\n", "/").split("/") if name.endswith(".service")
        ]
        if not units:
            return ""
        is_user_unit = any(name.startswith("user@") for name in units)
        scope = "--user" if is_user_unit else "--system"
        command = [systemctl, scope, "show", "--property=Restart,MainPID", units[-1]]
        # Without `close_fds`, Python uses posix_spawn, which is safe with the threads of gRPC.
        return subprocess.run(
            command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False, close_fds=False
        ).stdout
    except OSError, subprocess.TimeoutExpired:
        return ""
