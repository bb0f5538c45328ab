"""Keeps the MAC address of podman's bridges from changing under running containers.

Linux gives a bridge the lowest address of its ports, unless one was set. netavark 1.4 sets none.
A container that starts or stops then cuts the others off, until their ARP entries have expired.
"""

import fcntl
import socket
import struct
from typing import Final

_SIOCSIFHWADDR: Final = 0x8924
_SIOCGIFHWADDR: Final = 0x8927
_IFREQ: Final = struct.Struct("16s24x")
"""The request of both calls; see netdevice(7)."""


class Gateways:
    """The interfaces of this machine that are the gateways of containers."""

    def __init__(self) -> None:
        self._pinned_index: dict[str, int] = {}

    def pin(self, gateway: str) -> None:
        """Fix the MAC address of the interface with this IP address, if any. Raises OSError."""
        import psutil  # Most agents never need it.

        for name, addresses in psutil.net_if_addrs().items():
            if all(found.address != gateway for found in addresses):
                continue
            # podman deletes a bridge with its last container, and the next one has another index.
            index = socket.if_nametoindex(name)
            if self._pinned_index.get(name) != index:
                _set_current_address(name)
                self._pinned_index[name] = index


def _set_current_address(interface: str) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as handle:
        current = fcntl.ioctl(handle, _SIOCGIFHWADDR, _IFREQ.pack(interface.encode()))
        fcntl.ioctl(handle, _SIOCSIFHWADDR, current)
