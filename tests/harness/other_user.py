"""Runs Python as the user nobody, to test the access of other users."""

import os
import pwd
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest


def as_user(uid: int) -> list[str]:
    """Return the prefix that runs a command with this uid, the same gid, and no other groups.

    `Popen(user=...)` would call `fork`. If an earlier test has used gRPC, its threads then start
    again in the child, and sometimes crash it before it runs the command.
    """
    return ["setpriv", "--reuid", str(uid), "--regid", str(uid), "--clear-groups"]


NOBODY: Final = 65_534
LOGIN_UID: Final = 23_456
_CAPABILITIES: Final = "-all,+dac_read_search"
"""Needed to read a Python that is installed below root's home."""
AS_NOBODY: Final = (
    *as_user(NOBODY),
    *(f"--{kind}={_CAPABILITIES}" for kind in ("inh-caps", "ambient-caps", "bounding-set")),
)
HOLD_CONNECTION: Final = """
import socket, sys
connection = socket.create_connection((sys.argv[1], int(sys.argv[2])))
print(flush=True)
sys.stdin.read()
"""
TIMEOUT_S: Final = 60


def own_name() -> str:
    """Return the name of the current user, or the uid if it has none, as in many containers."""
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return str(os.geteuid())


def with_account(directory: Path, login: str, home: Path = Path("/")) -> tuple[str, ...]:
    """Return the prefix that runs a command in a mount namespace whose /etc has a further login.

    `useradd` would replace the machine's /etc/passwd. That detaches every mount on this file,
    so the tasks of other tests would lose their names.
    """
    copy = directory / "etc"
    subprocess.run(["cp", "--archive", "/etc", copy], check=True)
    with (copy / "passwd").open("a") as passwd:
        print(f"{login}:*:{LOGIN_UID}:{LOGIN_UID}::{home}:/bin/sh", file=passwd)
    return ("unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc && exec "$@"', str(copy))


def skip_unless_root() -> None:
    if os.geteuid() != 0:
        pytest.skip("only root can act as another user")


def start_as_nobody(*arguments: str) -> subprocess.Popen[str]:
    """Start Python as the user nobody, or skip the test without root.

    Leaving the context of the process closes its stdin and waits for it.
    """
    skip_unless_root()
    return subprocess.Popen(
        [*AS_NOBODY, sys.executable, *arguments],
        env={"HOME": "/nonexistent", "PATH": "/usr/bin:/bin"},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def run_as_nobody(*arguments: str) -> subprocess.CompletedProcess[str]:
    with start_as_nobody(*arguments) as process:
        try:
            output, errors = process.communicate(timeout=TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.kill()
            raise
    return subprocess.CompletedProcess(arguments, process.returncode, output, errors)


def connected_as_nobody(host: str, port: int) -> subprocess.Popen[str]:
    """Return a process of the user nobody that stays connected until its context exits."""
    process = start_as_nobody("-c", HOLD_CONNECTION, host, str(port))
    assert process.stdout is not None
    process.stdout.readline()
    return process
