"""Finds the host name, address and resources of this machine."""

import ipaddress
import os
import shutil
import socket
from pathlib import Path

from trimast.model.resources import Resources
from trimast.model.units import MIB

_RESERVED_MEM_MIB = 1024
_RESERVED_DISK_MIB = 5 * 1024


def hostname() -> str:
    return socket.gethostname() or "localhost"


def address(host: str, advertised: str = "") -> str:
    """Return the address at which others reach an agent that listens on `host`; "" if unknown."""
    try:
        listens_on = ipaddress.ip_address(host)
    except ValueError:
        return _resolve(host or advertised or hostname())
    if listens_on.is_unspecified:
        return _resolve(advertised or hostname())
    return host


def _resolve(name: str) -> str:
    try:
        found = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except OSError:
        return ""
    return str(found[0][4][0])


def detect_resources(work_dir: Path, agents: int = 1) -> Resources:
    """Detect the resources for tasks: all cores, and memory and disk less what Mesos reserves.

    Ports are configured separately.

    Args:
        agents: The number of agents on this machine. Each gets an equal share, but at least one
            core: tasks can share cores, and most request a whole one.
    """
    mem_mib = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") // MIB
    disk_mib = shutil.disk_usage(work_dir).total // MIB
    return Resources.of(
        {
            "cpus": max(len(os.sched_getaffinity(0)) * 1000 // agents, 1000),
            "mem": max(mem_mib - _RESERVED_MEM_MIB, mem_mib // 2) // agents * 1000,
            "disk": max(disk_mib - _RESERVED_DISK_MIB, disk_mib // 2) // agents * 1000,
        }
    )
