"""A machine with addresses outside loopback, which is a network namespace without a way out."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

from trimast.agent.launcher.namespaces import join_network
from trimast.agent.runtime.isolation import can_unshare

NETWORK: Final = "10.77.0"
ADDRESS: Final = f"{NETWORK}.1"
ADDRESS6: Final = "fd77::1"
_PROGRAMS: Final = Path(sys.prefix, "bin")
_SET_UP: Final = f"""
    ip link set lo up; ip link add eth0 type veth peer name other
    ip address add {ADDRESS}/24 dev eth0; ip address add {NETWORK}.2/24 dev eth0
    ip address add {NETWORK}.3/24 dev eth0; ip address add {ADDRESS6}/64 dev eth0 nodad
    ip link set eth0 up; ip link set other up
"""

needs_pasta: Final = pytest.mark.skipif(
    not (can_unshare() and (_PROGRAMS / "pasta").exists() and shutil.which("ip")),
    reason="needs root, and make test-tools",
)


@contextmanager
def enter_machine() -> Iterator[None]:
    """Move this thread there, and so the processes that it starts. They get a sound `pasta`."""
    home = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    os.unshare(os.CLONE_NEWNET)
    try:
        subprocess.run(["sh", "-ec", _SET_UP], check=True)
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PATH", str(_PROGRAMS), prepend=os.pathsep)
            yield
    finally:
        join_network(home)
        os.close(home)
