"""The settings that isolate tasks from each other, and the names of their cgroups."""

import hashlib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from agent.codecs.json_codec import encode
from agent.config import ALL, BRIDGE_SUBNET, AgentConfig
from agent.edge.containerizer.client_uids import IMAGE_NAME, IMAGE_UIDS, ClientUids
from agent.edge.containerizer.gpu_devices import MachineGpus, machine_gpus
from agent.edge.containerizer.uid_claims import UidClaims
from agent.isolation.bounds import BoundsRules
from agent.isolation.modes import Isolation
from trimast.model.container import CAPABILITIES
from trimast.model.ids import LaunchId

USUAL: Final = (
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "NET_BIND_SERVICE",
    "SYS_CHROOT",
    "SETFCAP",
)
"""The capabilities of tasks that run as root and name none: the default of podman."""


@dataclass(frozen=True, slots=True)
class IsolationSettings:
    """
    Attributes:
        root: parent of the cgroups of all agents on this machine.
        new_privileges: setuid programs like sudo work in tasks.
        capabilities: of tasks that run as root and name none; None for all.
        share_dev_shm: tasks use that of the machine.
        client_uids: None if no client gets a uid of its own.
        image_uids: None if images run with the uid of their client.
        bridge_subnet: of the addresses that tasks can have for themselves.
        share_gpu_devices: tasks can open the GPUs of others.
    """

    mode: Isolation
    root: str = "trimast"
    rules: BoundsRules = field(default_factory=BoundsRules)
    new_privileges: bool = False
    capabilities: tuple[str, ...] | None = None
    share_dev_shm: bool = False
    client_uids: ClientUids | None = None
    image_uids: ClientUids | None = None
    bridge_subnet: str = BRIDGE_SUBNET
    gpus: MachineGpus = field(default_factory=MachineGpus)
    share_gpu_devices: bool = False

    def root_for(self, folder: Path) -> str:
        """The cgroup path of the launcher in that folder; "" if it is to use no cgroups."""
        if self.mode is Isolation.PROCESS:
            return ""
        return f"{self.root}/{_digest(str(folder.resolve()))[:12]}"


NO_ISOLATION: Final = IsolationSettings(Isolation.PROCESS)


def isolation_settings(config: AgentConfig, folder: Path) -> IsolationSettings:
    """
    Args:
        folder: where the agent keeps what it knows.
    """
    rules = BoundsRules(config.pids_max, config.enforce_cpu_limit)
    mode = Isolation(config.isolation)
    claims = UidClaims(folder)
    capabilities = None if config.task_capabilities == ALL else usual_capabilities()
    return IsolationSettings(
        mode,
        config.cgroups_root,
        rules,
        config.allow_new_privileges,
        capabilities,
        config.share_dev_shm,
        ClientUids(folder, config.client_uids, claims=claims) if config.client_uids else None,
        ClientUids(
            folder, config.client_image_uids, size=IMAGE_UIDS, name=IMAGE_NAME, claims=claims
        )
        if config.client_image_uids
        else None,
        config.bridge_subnet,
        machine_gpus(),
        config.share_gpu_devices,
    )


def cgroup_name(launch: LaunchId) -> str:
    """A digest, because ids may be longer than the name of a folder, and hold any character."""
    return f"task-{_digest(encode(launch).decode())[:32]}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode("utf-8", "surrogatepass")).hexdigest()


def usual_capabilities(status: Path = Path("/proc/self/status")) -> tuple[str, ...] | None:
    """The usual capabilities, without those that this process lacks and so cannot give.

    None, for all, if this process may not drop any: that needs SETPCAP. Root in a container without
    SETPCAP has few capabilities anyway.
    """
    lines = dict(line.split(":", 1) for line in status.read_text().splitlines() if ":" in line)
    mask = int(lines["CapEff"], 16)
    own = {name for number, name in enumerate(CAPABILITIES) if mask >> number & 1}
    return tuple(name for name in USUAL if name in own) if "SETPCAP" in own else None
