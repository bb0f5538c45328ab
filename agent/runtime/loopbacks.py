"""Describes the network of a batch task with a loopback of its own; see decision 217."""

import hashlib
import os
import shutil
import socket
import subprocess
import threading
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from trimast.agent.launcher.messages import Loopback
from trimast.agent.launcher.own_networks import GATEWAY
from trimast.model.addresses import is_loopback
from trimast.process.modules import isolated_module_command

TASK_ADDRESS: Final = "169.254.7.2"
_RESOLVER: Final = "169.254.7.3"
"""`pasta` passes the queries for this address to the machine's first resolver."""
_OPTIONS: Final = (
    *("--foreground", "--quiet", "--config-net", "--dns-forward", _RESOLVER),
    *("-a", TASK_ADDRESS, "-n", "24", "-g", GATEWAY),
    *("-t", "none", "-u", "none", "-U", "none"),
)
_IPV6: Final = ("-a", "fd69:7::2", "-g", "fe80::1")
_PROBE_MAX_S: Final = 60


class Loopbacks:
    """Gives no task a loopback until `open` has succeeded. Its methods run in worker threads.

    Args:
        directory: Where the files are written that tasks see in /etc.

    Attributes:
        problem: Why tasks share the machine's loopback and how to change that, or "".
    """

    def __init__(self, directory: Path, etc: Path = Path("/etc")) -> None:
        self._directory = directory
        self._etc = etc
        self._command: tuple[str, ...] = ()
        self._lock = threading.Lock()
        self.problem = ""

    def open(self, address: str, *, can_unshare: bool) -> None:
        """Try to create a network.

        Args:
            address: The agent's. Tasks must reach it, so they stay on a loopback that has it.
        """
        if not address or is_loopback(address):
            return
        if not can_unshare:
            self.problem = "the agent may not create namespaces"
            return
        program = shutil.which("pasta")
        if program is None:
            self.problem = "install the package passt, and restart the agent"
            return
        command = (program, *_OPTIONS, *_describe_interface(address))
        self.problem = _probe((*command, "-T", "none"))
        if self.problem:
            return
        shutil.rmtree(self._directory, ignore_errors=True)
        self._directory.mkdir()
        self._command = (*command, "--no-map-gw")

    def order(self, variables: Mapping[str, str]) -> Loopback | None:
        """Return the network for a task with these variables, or None. Raises OSError."""
        if not self._command:
            return None
        ports = ",".join(map(str, sorted(_list_proxy_ports(variables)))) or "none"
        hosts = self._read("hosts")
        resolvers = self._read("resolv.conf")
        own_resolvers = _redirect_resolvers(resolvers)
        return Loopback(
            command=(*self._command, "-T", ports),
            hosts=self._write(_name_task(hosts, socket.gethostname())) if hosts else "",
            resolvers="" if own_resolvers == resolvers else self._write(own_resolvers),
        )

    def _read(self, name: str) -> str:
        try:
            return (self._etc / name).read_text(encoding="latin-1")
        except FileNotFoundError:
            return ""

    def _write(self, text: str) -> str:
        """Return the path of a file with this text, which all such tasks share."""
        data = text.encode("latin-1")
        path = self._directory / hashlib.sha256(data).hexdigest()[:32]
        with self._lock:
            if not path.exists():
                draft = path.with_suffix(".new")
                draft.write_bytes(data)
                draft.chmod(0o644)
                os.replace(draft, path)
        return str(path)


def _describe_interface(address: str) -> tuple[str, ...]:
    """Return the options that let `pasta` work without a default route, and with IPv6."""
    import psutil  # Local clusters never need it.

    for name, assigned in psutil.net_if_addrs().items():
        if any(each.address == address for each in assigned):
            ipv6 = (ip_address(each.address) for each in assigned if each.family == socket.AF_INET6)
            has_ipv6 = any(not each.is_link_local for each in ipv6)
            return ("-i", name.partition(":")[0], *(_IPV6 if has_ipv6 else ("-4",)))
    return ("-4",)


def _probe(command: tuple[str, ...]) -> str:
    """Return why this command creates no sound network, or ""."""
    probe = [*isolated_module_command("trimast.agent.launcher.own_networks"), *command]
    try:
        done = subprocess.run(probe, capture_output=True, timeout=_PROBE_MAX_S, check=False)
    except subprocess.TimeoutExpired:
        return "pasta does not respond"
    if not done.returncode:
        return ""
    return done.stderr.decode(errors="replace").strip()[-250:] or "pasta has failed"


def _list_proxy_ports(variables: Mapping[str, str]) -> set[int]:
    """Return the ports of the proxies on the machine's loopback."""
    ports = set()
    for name, value in variables.items():
        if name.lower().endswith("_proxy") and name.lower() != "no_proxy":
            with suppress(ValueError):
                url = urlsplit(value if "//" in value else f"//{value}")
                if url.port and is_loopback(url.hostname or ""):
                    ports.add(url.port)
    return ports


def _name_task(hosts: str, hostname: str) -> str:
    """Return an /etc/hosts in which the machine's name has only the address of the task."""
    short = hostname.partition(".")[0]
    if short == "localhost":
        return hosts
    own: list[str] = []
    lines = []
    for line in hosts.splitlines():
        address, *names = line.partition("#")[0].split() or [""]
        moved = [name for name in names if name.partition(".")[0] == short]
        if {hostname, short}.isdisjoint(moved):
            lines.append(line)
            continue
        own += moved
        if others := [name for name in names if name not in moved]:
            lines.append(" ".join((address, *others)))
    return "\n".join((" ".join((TASK_ADDRESS, *dict.fromkeys([*own, hostname]))), *lines, ""))


def _redirect_resolvers(text: str) -> str:
    """Return a resolv.conf in which `pasta` replaces the resolvers on the machine's loopback."""
    lines = []
    for line in text.splitlines(keepends=True):
        words = line.split()
        is_local = len(words) > 1 and words[0] == "nameserver" and is_loopback(words[1])
        lines.append(f"nameserver {_RESOLVER}\n" if is_local else line)
    return "".join(lines)
