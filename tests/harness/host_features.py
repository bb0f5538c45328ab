"""Marks for the tests of kernel features that containers often lack."""

import os
import socket
import subprocess

import pytest


def _has_ipv6_loopback() -> bool:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


needs_ipv6 = pytest.mark.skipif(not _has_ipv6_loopback(), reason="this machine has no IPv6")
needs_user_namespaces = pytest.mark.skipif(
    os.geteuid() != 0
    or subprocess.getstatusoutput("setpriv --reuid=65534 unshare -Urm true")[0] != 0,
    reason="needs root, and user namespaces for other users",
)

AS_IN_A_CONTAINER = (
    "setpriv",
    "--no-new-privs",
    "--bounding-set=-all,+chown,+dac_override,+fowner,+kill,+setgid,+setpcap,+setuid",
)
"""Runs a command with the privileges that the Helm chart and Compose give to agents."""
