"""The settings that isolate tasks from each other, and the names of their cgroups."""

import hashlib
from pathlib import Path
from typing import Final

from msgspec import Struct, field

from trimast.agent.config import ALL, BRIDGE_SUBNET, CLUSTER, AgentConfig
from trimast.agent.core.limits import BoundsRules, Isolation
from trimast.agent.core.users import IMAGE_UIDS
from trimast.agent.runtime.accounts import ClusterAccounts
from trimast.agent.runtime.gpu_devices import MachineGpus, machine_gpus
from trimast.agent.runtime.uids import IMAGE_UIDS_FILE_NAME, UidAllocator, UidClaims
from trimast.model.container import CAPABILITIES

DEFAULT_CAPABILITIES: Final = (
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
"""The default capabilities of tasks that run as root, which are the same as podman's."""
_OWN_STATUS: Final = Path("/proc/self/status")


class IsolationSettings(Struct, frozen=True):
    """The settings that isolate tasks from each other.

    Attributes:
        root: The parent of the cgroups of all agents on this machine.
        new_privileges: Whether setuid programs like sudo work in tasks.
        capabilities: The default capabilities of tasks that run as root; None for all.
        share_dev_shm: Whether tasks use the machine's /dev/shm.
        accounts: Finds mapped accounts, which take precedence over `client_uids`.
        client_uids: None if users do not get their own uids.
        image_uids: None if images run with their user's uid.
        bridge_subnet: The subnet for tasks with their own IP address.
        share_gpu_devices: Whether tasks can open the GPUs of other tasks.
        job_memory_limit_mib: The limit of jobs that name no memory, or 0 for none.
        can_unshare: Whether the agent may create namespaces. Root in a container usually may not.
    """

    mode: Isolation
    root: str = "trimast"
    rules: BoundsRules = field(default_factory=BoundsRules)
    new_privileges: bool = False
    capabilities: tuple[str, ...] | None = None
    share_dev_shm: bool = False
    accounts: ClusterAccounts | None = None
    client_uids: ClusterAccounts | UidAllocator | None = None
    image_uids: UidAllocator | None = None
    bridge_subnet: str = BRIDGE_SUBNET
    gpus: MachineGpus = field(default_factory=MachineGpus)
    share_gpu_devices: bool = False
    job_memory_limit_mib: int = 0
    can_unshare: bool = True

    def root_for(self, directory: Path) -> str:
        """Return the cgroup path of the launcher in this directory, or "" if cgroups are off."""
        if self.mode is Isolation.PROCESS:
            return ""
        return f"{self.root}/{_digest(str(directory.resolve()))[:12]}"


NO_ISOLATION: Final = IsolationSettings(Isolation.PROCESS)


def isolation_settings(
    config: AgentConfig, directory: Path, accounts: ClusterAccounts
) -> IsolationSettings:
    """Build the isolation settings from the agent's configuration.

    Args:
        directory: The directory of the agent's metadata.
        accounts: The Unix users of cluster users. `task_uids` may replace the assigned uids.
    """
    rules = BoundsRules(config.pids_max, config.enforce_cpu_limit)
    mode = Isolation(config.isolation)
    claims = UidClaims(directory)
    capabilities = None if config.task_capabilities == ALL else default_capabilities()
    client_uids: ClusterAccounts | UidAllocator = accounts
    if config.task_uids != CLUSTER and config.client_uids:
        client_uids = UidAllocator(directory, config.client_uids, claims=claims)
    image_uids: UidAllocator | None = None
    if config.client_image_uids:
        image_uids = UidAllocator(
            directory,
            config.client_image_uids,
            size=IMAGE_UIDS,
            name=IMAGE_UIDS_FILE_NAME,
            claims=claims,
        )
    return IsolationSettings(
        mode=mode,
        root=config.cgroups_root,
        rules=rules,
        new_privileges=config.allow_new_privileges,
        capabilities=capabilities,
        share_dev_shm=config.share_dev_shm,
        accounts=accounts,
        client_uids=client_uids,
        image_uids=image_uids,
        bridge_subnet=config.bridge_subnet,
        gpus=machine_gpus(),
        share_gpu_devices=config.share_gpu_devices,
        job_memory_limit_mib=config.job_memory_limit_mib,
        can_unshare=can_unshare(),
    )


def can_unshare() -> bool:
    """Return whether this process may create namespaces."""
    return "SYS_ADMIN" in _read_capabilities(_OWN_STATUS)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode("utf-8", "surrogatepass")).hexdigest()


def _read_capabilities(status: Path) -> set[str]:
    """Return the effective capabilities in the status file of a process."""
    lines = dict(line.split(":", 1) for line in status.read_text().splitlines() if ":" in line)
    mask = int(lines["CapEff"], 16)
    return {name for number, name in enumerate(CAPABILITIES) if mask >> number & 1}


def default_capabilities(status: Path = _OWN_STATUS) -> tuple[str, ...] | None:
    """Return the default capabilities, without those that this process lacks and cannot grant.

    Return None, which means all, if this process lacks SETPCAP and therefore cannot drop any. Root
    in a container without SETPCAP has few capabilities anyway.
    """
    held = _read_capabilities(status)
    if "SETPCAP" not in held:
        return None
    return tuple(name for name in DEFAULT_CAPABILITIES if name in held)
