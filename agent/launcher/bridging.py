"""Gives a task an address of its own, behind a bridge of this machine, with CNI plugins.

The process that becomes the task calls them itself, before it gives up its rights. So they are in
the cgroup of the task: when the agent learns of its end, none of them runs any more, and it can
release what they have taken. The network itself ends with the last process of the task.

Source: CNI specification 1.0, "Execution Protocol".
"""

import json
import os
import select
import signal
from typing import Any, Final

from agent.launcher.namespaces import enter_new_network, return_to
from trimast.edge.system_calls import pidfd_open, spawn_session
from trimast.model.value import Value

ADD: Final = "ADD"
DELETE: Final = "DEL"
_OWN_NETWORK: Final = "/proc/self/ns/net"
_RESOLVERS: Final = "/etc/resolv.conf"
_REAL_RESOLVERS: Final = "/run/systemd/resolve/resolv.conf"
_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_ANSWER_BYTES_MAX: Final = 1 << 20
PLUGIN_MAX_S: Final = 30
"""Plugins wait for others that change the firewall at the same time."""


class Bridge(Value):
    """The CNI configuration of one task.

    Attributes:
        container: identifies the task for the plugins.
        folder: with their programs.
        plugins: the configuration of each, as JSON, in the order in which they are called.
        address_file: gets the address of the task.
    """

    container: str
    folder: str
    plugins: tuple[str, ...]
    address_file: str


def join_bridge(bridge: Bridge) -> None:
    """Raises OSError."""
    machine = os.open(_OWN_NETWORK, os.O_RDONLY | os.O_CLOEXEC)
    enter_new_network(resolvers_for_tasks())
    own = os.open(_OWN_NETWORK, os.O_RDONLY | os.O_CLOEXEC)
    return_to(machine)
    result: dict[str, Any] = {}
    for text in bridge.plugins:
        config = json.loads(text)
        if result:
            config["prevResult"] = result
        result = call_plugin(ADD, bridge, config, network=f"/proc/{os.getpid()}/fd/{own}")
    return_to(own)
    os.close(machine)
    os.close(own)
    address, _, _ = result["ips"][0]["address"].partition("/")
    with open(bridge.address_file, "w", encoding="ascii") as file:
        file.write(address)


def release(bridge: Bridge) -> None:
    """Release what `join_bridge` has taken, even if it was interrupted. Raises OSError."""
    for text in reversed(bridge.plugins):
        call_plugin(DELETE, bridge, json.loads(text))


def call_plugin(
    command: str, bridge: Bridge, config: dict[str, Any], *, network: str = ""
) -> dict[str, Any]:
    """
    Args:
        network: path of the task's network namespace; "" if that is gone.

    Raises OSError.
    """
    name = config["type"]
    environment = {
        "PATH": _PATH,
        "CNI_COMMAND": command,
        "CNI_CONTAINERID": bridge.container,
        "CNI_NETNS": network,
        "CNI_IFNAME": "eth0",
        "CNI_PATH": bridge.folder,
    }
    given, answered = os.memfd_create("config"), os.memfd_create("answer")
    try:
        os.write(given, json.dumps(config).encode())
        os.lseek(given, 0, os.SEEK_SET)
        program = os.path.join(bridge.folder, name)
        pid = spawn_session(program, [program], environment, files=[given, answered])
        status = _wait(pid)
        text = os.pread(answered, _ANSWER_BYTES_MAX, 0).decode("utf-8", "replace")
    finally:
        os.close(given)
        os.close(answered)
    answer: dict[str, Any] = json.loads(text) if text.strip().startswith("{") else {}
    if status:
        why = answer.get("msg") or text[:500] or f"status {os.waitstatus_to_exitcode(status)}"
        raise OSError(f"network bridge: the CNI plugin {name} has failed: {why}")
    return answer


def _wait(pid: int) -> int:
    """The exit status of a child, which is killed if it takes too long."""
    handle = pidfd_open(pid)
    waiting = select.poll()
    waiting.register(handle, select.POLLIN)
    if not waiting.poll(PLUGIN_MAX_S * 1000):
        os.kill(pid, signal.SIGKILL)
    os.close(handle)
    return os.waitpid(pid, 0)[1]


def resolvers_for_tasks(own: str = _RESOLVERS, real: str = _REAL_RESOLVERS) -> str:
    """The real resolvers, if the machine's own is systemd-resolved: that listens on loopback, which
    a task with another network cannot reach. "" if the task can use the same ones."""
    try:
        with open(own, encoding="utf-8", errors="replace") as file:
            lines = [line.split() for line in file]
    except OSError:
        return ""
    named = [words[1] for words in lines if words[:1] == ["nameserver"] and len(words) > 1]
    is_local = bool(named) and all(address.startswith("127.") for address in named)
    return real if is_local and os.path.exists(real) else ""
