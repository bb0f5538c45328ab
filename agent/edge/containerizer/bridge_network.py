"""The bridge network for tasks with their own IP address: plugins, subnet and firewall rules.

The CNI plugins could add one set of rules per task. But they can remove the rules only while the
task's network namespace exists, and it disappears with the task's last process.
"""

import json
import os
import shlex
import subprocess
from collections.abc import Iterable
from threading import Lock
from typing import Any, Final

from trimast.model.container import PortMapping

FOLDERS: Final = ("/usr/lib/cni", "/opt/cni/bin", "/usr/libexec/cni")
"""The directories where Debian, upstream and Fedora install the CNI plugins."""
PLUGINS: Final = ("bridge", "host-local", "portmap")
INTERFACE: Final = "trimast0"
ADDRESSES: Final = "/run/trimast/addresses"
"""The address allocations, shared by all agents of a machine and cleared by a reboot."""
LOCK_MAX_S: Final = "30"
"""How long to wait for the iptables lock, which other programs may hold."""
_COMMON: Final[dict[str, Any]] = {"cniVersion": "0.4.0", "name": "trimast"}
_RULES: Final = (
    "nat POSTROUTING -s {subnet} ! -d {subnet} -j MASQUERADE",
    "filter FORWARD -i {name} -j ACCEPT",
    "filter FORWARD -o {name} -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT",
    # `portmap` lets the bridge route to 127.0.0.1, which is for the machine's own processes.
    "filter INPUT -i {name} -d 127.0.0.0/8 -m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT"
    " -j DROP",
)


class BridgeNetwork:
    """The CNI configuration and the firewall rules of the bridge.

    Args:
        subnet: The subnet of the bridge, such as 172.27.64.0/20.
    """

    def __init__(self, subnet: str) -> None:
        self._subnet = subnet
        self._lock = Lock()

    def plugins(self, ports: Iterable[PortMapping]) -> tuple[str, ...]:
        """Return the JSON configuration of each plugin for a task with these ports."""
        addresses = {
            "type": "host-local",
            "dataDir": ADDRESSES,
            "ranges": [[{"subnet": self._subnet}]],
        }
        bridge = {
            "type": "bridge",
            "bridge": INTERFACE,
            "isDefaultGateway": True,
            "hairpinMode": True,
            "ipam": addresses,
        }
        mappings = [
            {
                "hostPort": each.host_port,
                "containerPort": each.container_port,
                "protocol": each.protocol,
            }
            for each in ports
        ]
        portmap = {
            "type": "portmap",
            "snat": True,
            "capabilities": {"portMappings": True},
            "runtimeConfig": {"portMappings": mappings},
        }
        chain = [bridge, portmap] if mappings else [bridge]
        return tuple(json.dumps({**_COMMON, **each}) for each in chain)

    def set_rules(self) -> None:
        """Add the firewall rules that let tasks reach other machines. Raises OSError.

        Called in worker threads before each launch, because reloading a firewall deletes the rules.
        """
        with self._lock:
            for rule in _RULES:
                table, rule_spec = rule.format(subnet=self._subnet, name=INTERFACE).split(" ", 1)
                if _iptables(table, "-C", rule_spec):
                    why = _iptables(table, "-I", rule_spec)
                    if why:
                        raise OSError(f"network bridge: iptables failed: {why}")


def plugin_folder(folders: Iterable[str] = FOLDERS) -> str:
    """Return the directory that contains all plugins, or "" if there is none."""
    for folder in folders:
        if all(os.access(os.path.join(folder, name), os.X_OK) for name in PLUGINS):
            return folder
    return ""


def validate_bridge_support() -> str | None:
    """Return why this machine does not support bridge networking, or None if it does."""
    if os.geteuid() != 0:
        return "the network bridge needs an agent that runs as root"
    if not plugin_folder():
        return (
            "the network bridge needs the Debian package containernetworking-plugins on this"
            " machine; restart the agent once it is installed"
        )
    return None


def _iptables(table: str, action: str, rule_spec: str) -> str:
    """Run iptables, and return its error message, or "" on success."""
    command = ["iptables", "--wait", LOCK_MAX_S, "-t", table, action, *shlex.split(rule_spec)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return "" if done.returncode == 0 else done.stderr.strip() or f"status {done.returncode}"
