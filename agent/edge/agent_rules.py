"""Selects the settings that the agent's core needs, and the users that tasks may run as."""

import os
import pwd
from typing import Final

from agent.config import AgentConfig
from agent.edge.containerizer.bridge_network import validate_bridge_support
from agent.isolation.users import EVERY_USER, TaskUsers
from agent.state import AgentRules
from trimast.edge.gpus import detect_gpus
from trimast.model.addresses import is_loopback

UNPRIVILEGED: Final = "nobody"


def rules_of(config: AgentConfig) -> AgentRules:
    gpus = gpus_of(config)
    return AgentRules(
        kill_grace_ms=config.kill_grace_ms,
        link_timeout_ms=config.link_timeout_ms,
        resend_first_ms=config.resend_first_ms,
        resend_most_ms=config.resend_most_ms,
        stop_flush_ms=config.stop_flush_ms,
        ended_max=config.ended_max,
        executor_registration_ms=config.executor_registration_ms,
        executor_return_ms=config.executor_return_ms,
        executor_shutdown_grace_ms=config.executor_shutdown_grace_ms,
        executor_idle_ms=config.executor_idle_ms,
        task_users=task_users(config, os.geteuid()),
        gpus=gpus,
        has_gpus=bool(gpus or detect_gpus()),
        can_bridge=not validate_bridge_support(),
    )


def gpus_of(config: AgentConfig) -> tuple[str, ...]:
    """Return the indexes of the GPUs that tasks may use.

    Agents that share a machine need an explicit list. If `resources` declares fewer GPUs, only the
    first ones are returned, because the masters subtract each broken GPU from that count.
    """
    if config.gpus == "auto":
        gpus = detect_gpus() if config.agents_on_machine == 1 else ()
    else:
        gpus = () if config.gpus == "none" else tuple(dict.fromkeys(config.gpus.split(",")))
    return gpus[: config.gpus_offered or None]


def task_users(config: AgentConfig, own_uid: int) -> TaskUsers:
    """Return the Unix users that tasks may run as; see docs/decisions/0018-users-of-tasks.md."""
    configured = config.task_users
    if not configured and (own_uid != 0 or _is_on_one_machine(config)):
        # Without root, tasks can run only as the agent's own user. On loopback, only users of this
        # machine that the operator has allowed can launch tasks.
        return EVERY_USER
    if "*" in configured:
        return EVERY_USER
    allowed = configured or (UNPRIVILEGED,)
    default = "" if _user_name(own_uid) in allowed else allowed[0]
    return TaskUsers(allowed, default, per_client=not configured and bool(config.task_uids))


def _is_on_one_machine(config: AgentConfig) -> bool:
    hosts = (config.http_host, *(master.rpartition(":")[0] for master in config.masters))
    return all(is_loopback(host.strip("[]")) for host in hosts)


def _user_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return ""
