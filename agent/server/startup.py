"""Builds the core's rules and state from the settings and the work directory."""

import os
import pwd
import random
import secrets
from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from trimast.agent.config import CLEANUP, AgentConfig
from trimast.agent.core.effects import AgentEffect
from trimast.agent.core.failures import give_up
from trimast.agent.core.reconfiguration import Reconfiguration, describe, forbidden_changes
from trimast.agent.core.recovery import recover
from trimast.agent.core.state import AgentRules, AgentState, Stamps
from trimast.agent.core.users import TaskUsers
from trimast.agent.launcher.proc_stat import boot_id
from trimast.agent.runtime.bridge import validate_bridge_support
from trimast.agent.runtime.isolation import can_unshare
from trimast.agent.sandbox.volumes import list_job_volumes
from trimast.agent.server import machine
from trimast.agent.server.incarnation import begin_incarnation
from trimast.agent.server.journal import read_journal
from trimast.agent.server.routes import may_exec
from trimast.agent.server.work_dir import VOLUMES, WorkDir
from trimast.model.addresses import host_in, is_loopback
from trimast.model.agent import AgentInfo
from trimast.model.attributes import attributes_from_text
from trimast.model.ids import LaunchId
from trimast.model.resource_syntax import resources_from_text
from trimast.process import clock
from trimast.process.build import build_version
from trimast.process.gpus import detect_gpus
from trimast.process.mounts import has_shared_mounts
from trimast.process.settings import derive_settings


class ReconfigurationRefused(Exception):
    """The settings have changed in a way that running tasks do not allow."""

    def __init__(self, changes: str) -> None:
        super().__init__(
            f"the settings have changed while tasks are running: {changes}. The tasks "
            "keep running. Start the agent with the previous settings or with "
            "--reconfiguration any, or terminate the tasks with --recover cleanup"
        )


def restore(
    config: AgentConfig, work_dir: WorkDir, failed: Iterable[LaunchId], stamps: Stamps
) -> tuple[AgentState, list[AgentEffect]]:
    """Restore the core's state from the journal.

    Args:
        failed: The tasks that crashed the core before the restart.

    Returns:
        The state, and the first effects to perform.

    Raises JournalUnusable, ReconfigurationRefused, OSError.
    """
    records = read_journal(work_dir.journal)
    info = build_agent_info(config, work_dir)
    incarnation = replace(begin_incarnation(work_dir), machine_name=machine.hostname())
    state, found = recover(records, rules_of(config), info, incarnation)
    if config.recover == CLEANUP:
        allowed = Reconfiguration.ANY  # All tasks are about to be terminated.
    else:
        allowed = Reconfiguration(config.reconfiguration)
    changes = forbidden_changes(state, allowed)
    if changes:
        raise ReconfigurationRefused(changes)
    return state, [*describe(state), *give_up(state, failed, found, stamps)]


def build_agent_info(config: AgentConfig, work_dir: WorkDir) -> AgentInfo:
    gpus = len(gpus_of(config))
    if config.resources:
        resources = resources_from_text(config.resources)
    else:
        found = machine.detect_resources(work_dir.path, config.agents_on_machine)
        more = f"ports:[{config.ports}]"
        if gpus:
            more += f";gpus:{gpus}"
        resources = found + resources_from_text(more)
    return AgentInfo(
        hostname=config.hostname or machine.hostname(),
        http_port=config.http_port,
        resources=resources,
        attributes=attributes_from_text(config.attributes),
        boot_id=boot_id(),
        version=build_version(),
    )


UNPRIVILEGED: Final = "nobody"


def rules_of(config: AgentConfig) -> AgentRules:
    gpus = gpus_of(config)
    return derive_settings(
        AgentRules,
        config,
        task_users=task_users(config, os.geteuid()),
        shares_account=shares_account(config, os.geteuid()),
        gpus=gpus,
        has_gpus=bool(gpus or detect_gpus()),
        can_bridge=not validate_bridge_support(),
        can_be_node=may_exec(config) and os.geteuid() == 0 and can_unshare(),
        has_shared_mounts=has_shared_mounts(),
        volume_roots=tuple(map(os.path.normpath, config.volume_host_roots)),
        moved_from=config.moved_from,
        job_volumes=list_job_volumes(config.work_dir / VOLUMES),
    )


def wants_gpus(config: AgentConfig) -> bool:
    """Return whether the agent is meant to offer GPUs if its machine has any."""
    if config.resources:
        return config.gpus_offered > 0
    if config.gpus == "auto":
        return config.agents_on_machine == 1
    return config.gpus != "none"


def gpus_of(config: AgentConfig) -> tuple[str, ...]:
    """Return the indexes of the GPUs that tasks may use.

    Agents that share a machine need an explicit list. If `resources` declares fewer GPUs, only the
    first ones are returned, because the masters subtract each broken GPU from that count.
    """
    if config.gpus == "none":
        return ()
    if config.gpus == "auto":
        if config.agents_on_machine != 1:
            return ()
        gpus = detect_gpus()
    else:
        gpus = tuple(dict.fromkeys(config.gpus.split(",")))
    return gpus[: config.gpus_offered or None]


def task_users(config: AgentConfig, own_uid: int) -> TaskUsers:
    """Return the Unix users that tasks may run as; see docs/decisions/0018-users-of-tasks.md."""
    configured = config.task_users
    is_personal = config.identity is None and _is_on_one_machine(config)
    own = _user_name(own_uid)
    # Without root, tasks can run only as the agent's own user. On loopback and without
    # certificates, only local users with the rights of the owner can launch tasks.
    can_separate = own_uid == 0 and not is_personal
    if "*" in configured or not (configured or can_separate):
        return TaskUsers(can_separate=can_separate, own=own)
    allowed = configured or (UNPRIVILEGED,)
    default = "" if own in allowed else allowed[0]
    per_client = not configured and bool(config.task_uids)
    return TaskUsers(allowed, default, per_client, can_separate, own)


def shares_account(config: AgentConfig, own_uid: int) -> bool:
    """Return whether users with certificates would share an account that nobody has chosen."""
    has_users = config.identity is not None
    return own_uid != 0 and has_users and not config.task_users and "*" not in config.served_users


def _is_on_one_machine(config: AgentConfig) -> bool:
    hosts = (config.http_host, *map(host_in, config.masters))
    return all(map(is_loopback, hosts))


def _user_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return ""


_FIXED_BITS: Final = 0xF << 76 | 0x3 << 62
_VERSION_4: Final = 0x4 << 76 | 0x2 << 62


class RealStamps:
    def report_uuid(self) -> bytes:
        """Return a version 4 UUID (RFC 9562), without the system call that `uuid.uuid4` makes."""
        return (random.getrandbits(128) & ~_FIXED_BITS | _VERSION_4).to_bytes(16)

    def token(self) -> str:
        return secrets.token_urlsafe(32)

    def wall_ms(self) -> int:
        return clock.wall_ms()
