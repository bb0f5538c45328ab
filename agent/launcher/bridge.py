"""Gives a task its own IP address on a bridge of this machine, using CNI plugins.

The process that becomes the task calls the plugins itself, before it drops its privileges. They
therefore run in the task's cgroup, so none is still running when the agent learns of the task's
exit and releases their allocations. The network namespace disappears with the task's last process.

Source: CNI specification 1.0, "Execution Protocol".
"""

import json
import os
import select
import signal
from typing import Any, Final

from trimast.agent.launcher.namespaces import enter_new_network, return_to
from trimast.model.value import Value
from trimast.process.system_calls import memfd_create, pidfd_open, spawn_session

ADD: Final = "ADD"
DELETE: Final = "DEL"
_OWN_NETWORK: Final = "/proc/self/ns/net"
_RESOLVERS: Final = "/etc/resolv.conf"
_REAL_RESOLVERS: Final = "/run/systemd/resolve/resolv.conf"
_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_OUTPUT_BYTES_MAX: Final = 1 << 20
PLUGIN_MAX_S: Final = 30
"""The timeout of a plugin, which may have to wait for others that are changing the firewall."""


class Bridge(Value):
    """The CNI configuration of one task.

    Attributes:
        container: The id that identifies the task to the plugins.
        directory: The directory that contains the plugin executables.
        plugins: The JSON configuration of each plugin, in call order.
        address_file: The file to which the task's address is written.
    """

    container: str
    directory: str
    plugins: tuple[str, ...]
    address_file: str


def join_bridge(bridge: Bridge) -> None:
    """Move this process into a new network namespace on the bridge, or raise OSError."""
    host_network = os.open(_OWN_NETWORK, os.O_RDONLY | os.O_CLOEXEC)
    enter_new_network(resolvers_for_tasks())
    task_network = os.open(_OWN_NETWORK, os.O_RDONLY | os.O_CLOEXEC)
    return_to(host_network)
    result: dict[str, Any] = {}
    for text in bridge.plugins:
        config = json.loads(text)
        if result:
            config["prevResult"] = result
        result = call_plugin(ADD, bridge, config, network=f"/proc/{os.getpid()}/fd/{task_network}")
    return_to(task_network)
    os.close(host_network)
    os.close(task_network)
    address, _, _ = result["ips"][0]["address"].partition("/")
    with open(bridge.address_file, "w", encoding="ascii") as file:
        file.write(address)


def release(bridge: Bridge) -> None:
    """Release what `join_bridge` allocated, even if it was interrupted. Raises OSError."""
    for text in reversed(bridge.plugins):
        call_plugin(DELETE, bridge, json.loads(text))


def call_plugin(
    command: str, bridge: Bridge, config: dict[str, Any], *, network: str = ""
) -> dict[str, Any]:
    """Run a CNI plugin and return its result, or raise OSError.

    Args:
        network: The path of the task's network namespace, or "" if it no longer exists.
    """
    name = config["type"]
    environment = {
        "PATH": _PATH,
        "CNI_COMMAND": command,
        "CNI_CONTAINERID": bridge.container,
        "CNI_NETNS": network,
        "CNI_IFNAME": "eth0",
        "CNI_PATH": bridge.directory,
    }
    stdin = memfd_create("config")
    stdout = memfd_create("response")
    try:
        os.write(stdin, json.dumps(config).encode())
        os.lseek(stdin, 0, os.SEEK_SET)
        program = os.path.join(bridge.directory, name)
        pid = spawn_session(program, [program], environment, files=[stdin, stdout])
        status = _wait(pid)
        text = os.pread(stdout, _OUTPUT_BYTES_MAX, 0).decode("utf-8", "replace")
    finally:
        os.close(stdin)
        os.close(stdout)
    response: dict[str, Any] = {}
    if text.strip().startswith("{"):
        response = json.loads(text)
    if status:
        reason = response.get("msg") or text[:500] or f"status {os.waitstatus_to_exitcode(status)}"
        raise OSError(f"network bridge: the CNI plugin {name} has failed: {reason}")
    return response


def _wait(pid: int) -> int:
    """Return the wait status of a child, killing it if it times out."""
    handle = pidfd_open(pid)
    waiting = select.poll()
    waiting.register(handle, select.POLLIN)
    if not waiting.poll(PLUGIN_MAX_S * 1000):
        os.kill(pid, signal.SIGKILL)
    os.close(handle)
    return os.waitpid(pid, 0)[1]


def resolvers_for_tasks(host_file: str = _RESOLVERS, real: str = _REAL_RESOLVERS) -> str:
    """Return the resolv.conf for a task with its own network, or "" to use the host's.

    systemd-resolved listens on loopback, which such a task cannot reach, so the task gets the file
    that lists the upstream resolvers.
    """
    try:
        with open(host_file, encoding="utf-8", errors="replace") as file:
            lines = [line.split() for line in file]
    except OSError:
        return ""
    named = [words[1] for words in lines if words[:1] == ["nameserver"] and len(words) > 1]
    is_local = bool(named) and all(address.startswith("127.") for address in named)
    if is_local and os.path.exists(real):
        return real
    return ""
