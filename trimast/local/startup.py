"""Starts the processes of a local cluster and waits until it is ready."""

import asyncio
import dataclasses
import json
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any, Final

import grpc.aio

from trimast.local.cluster_file import Agent, ClusterFile, Master, Member, save
from trimast.local.processes import ProcessIdentity, is_alive, start_detached
from trimast.model.status import CLUSTER_STATUS_PATH
from trimast.net.client.api_client import ApiClient
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.responses import AgentRow, ClusterSummary
from trimast.net.errors import ClusterError, Denied
from trimast.net.grpc.leader_finder import LeaderFinder
from trimast.process.gpus import detect_gpus
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc

SERVING_STATES: Final = {"active", "draining", "short_of_space"}
LOG_LINES_SHOWN: Final = 8
SETTINGS_NAME: Final = "settings.toml"
_POLL_S: Final = 0.02


class StartFailed(Exception):
    """A process failed to start. The message names it and contains the tail of its log."""


def log_of(cluster: ClusterFile, member: Member) -> Path:
    return cluster.directory / "logs" / f"{member.id}.log"


def start_member(cluster: ClusterFile, member: Member, *more: str) -> ClusterFile:
    """Start one process with its ports and data, and save its pid, without waiting for it.

    Args:
        more: Extra arguments for this start only.
    """
    log = log_of(cluster, member)
    log.parent.mkdir(parents=True, exist_ok=True)
    _ready_file(cluster, member).unlink(missing_ok=True)
    if isinstance(member, Master):
        module = "trimast.master"
        arguments = master_arguments(cluster, member)
    else:
        module = "trimast.agent"
        arguments = agent_arguments(cluster, member)
    process = start_detached(module, [*arguments, *more], log)
    cluster = cluster.replaced(dataclasses.replace(member, process=process))
    save(cluster)
    return cluster


def master_arguments(cluster: ClusterFile, master: Master) -> list[str]:
    peers = ",".join(f"{m.id}={m.raft}/{m.grpc}/{m.http}" for m in cluster.masters)
    return [
        *("--id", master.id, "--cluster", cluster.name, "--host", "127.0.0.1"),
        *("--data-dir", str(cluster.directory / master.id)),
        *("--http-port", _port(master.http), "--grpc-port", _port(master.grpc)),
        *("--raft-port", _port(master.raft), "--peers", peers),
        *("--ready-file", str(_ready_file(cluster, master)), "--local-dir", str(cluster.directory)),
        *("--supervisor", "self"),
        *_allow_users(cluster),
        *_settings_of(cluster),
    ]


def agent_arguments(cluster: ClusterFile, agent: Agent) -> list[str]:
    return [
        *("--masters", ",".join(cluster.master_addresses)),
        *("--work-dir", str(cluster.directory / agent.id)),
        *("--hostname", "127.0.0.1", "--http-host", "127.0.0.1"),
        *("--http-port", _port(agent.http), "--resources", agent.resources),
        *("--ports", cluster.task_ports(agent)),
        *("--gpus", _gpus_of(cluster, agent)),
        *("--ready-file", str(_ready_file(cluster, agent))),
        *_allow_users(cluster),
        *_settings_of(cluster),
    ]


def _gpus_of(cluster: ClusterFile, agent: Agent) -> str:
    """Return this agent's share of the machine's GPUs."""
    index = [member.id for member in cluster.agents].index(agent.id)
    return ",".join(detect_gpus()[index :: len(cluster.agents)]) or "none"


def _allow_users(cluster: ClusterFile) -> list[str]:
    """Return the --allow-users arguments, or none so that the settings file applies."""
    if not cluster.allow_users:
        return []
    return ["--allow-users", ",".join(cluster.allow_users)]


def _settings_of(cluster: ClusterFile) -> list[str]:
    """Return the --config arguments if the cluster's directory has a settings file."""
    path = cluster.directory / SETTINGS_NAME
    if not path.exists():
        return []
    return ["--config", str(path)]


async def wait_until_serving(cluster: ClusterFile, timeout_s: float) -> ClusterFile:
    """Wait until all masters know the leader and all agents are registered.

    Raises:
        StartFailed: A process exited, or the timeout expired.
    """
    missing = "all processes to listen"
    finder = LeaderFinder(cluster.master_addresses, random=Random())
    try:
        async with asyncio.timeout(timeout_s):
            cluster = await _wait_until_ready(cluster)
            while missing := await _missing(cluster, finder):
                _check_alive(cluster)
                await asyncio.sleep(_POLL_S)
    except TimeoutError:
        raise StartFailed(
            f"after {timeout_s:g} s the cluster still waits for {missing}; "
            f"logs are in {cluster.directory / 'logs'}"
        ) from None
    finally:
        await finder.close()
    return cluster


async def _wait_until_ready(cluster: ClusterFile) -> ClusterFile:
    waiting = list(cluster.members)
    while waiting:
        member = waiting[0]
        ready = _read_ready(cluster, member)
        if ready is None:
            _check_alive(cluster)
            await asyncio.sleep(_POLL_S)
            continue
        waiting.pop(0)
        if isinstance(member, Agent):
            cluster = cluster.replaced(dataclasses.replace(member, agent_id=ready["id"]))
    save(cluster)
    return cluster


async def _missing(cluster: ClusterFile, finder: LeaderFinder) -> str:
    """Describe the next thing to wait for, or return "" if the cluster is ready."""
    asked = [_who_leads(finder, master) for master in cluster.masters]
    replies = await asyncio.gather(*asked)
    leader = next((reply for reply in replies if reply is not None and reply.leading), None)
    if leader is None:
        return "a leader"
    members = {member.id for member in leader.masters}
    for master, reply in zip(cluster.masters, replies, strict=True):
        if master.id not in members:
            # It is not a member of the quorum, so the leader does not contact it.
            continue
        if reply is None or reply.leader_id != leader.master_id:
            return f"{master.id} to know that {leader.master_id} leads"
        if reply.applied_index < leader.commit_index - _LAG_MAX:
            return f"{master.id} to catch up ({reply.applied_index} of {leader.commit_index})"
    return await asyncio.to_thread(_missing_agent, cluster, leader.master_id)


_LAG_MAX: Final = 8
"""Log entries that a master may lag, since the leader keeps writing during the check."""


def _missing_agent(cluster: ClusterFile, leader_id: str) -> str:
    [leader] = (master for master in cluster.masters if master.id == leader_id)
    try:
        with ApiClient([leader.http], 1) as api:
            rows: Iterator[AgentRow] = api.list("/v1/agents")
            serving = {row["http"] for row in rows if row["state"] in SERVING_STATES}
            if any(agent.http not in serving for agent in cluster.agents):
                _check_not_foreign(cluster, api.get(CLUSTER_STATUS_PATH))
    except Denied:  # The masters require a password, so ask the agents.
        serving = {agent.http for agent in cluster.agents if _is_ready(agent.http)}
    except ClusterError:
        return "the leader to respond"
    for agent in cluster.agents:
        if agent.http not in serving:
            return f"agent {agent.id} to be registered"
    return ""


def _check_not_foreign(cluster: ClusterFile, summary: ClusterSummary) -> None:
    for agent in cluster.agents:
        if agent.http in summary["agents"].get("foreign", ()):
            raise StartFailed(
                f"the masters have lost the data of the cluster to which agent {agent.id} belongs; "
                "restore a backup with `trimast restore`, or start anew: run `trimast down`, and "
                f"delete {cluster.directory}"
            )


def _is_ready(address: str) -> bool:
    try:
        with HttpPeer(address).connect(1) as connection:
            return connection.ask("GET", "/ready", timeout_s=1).status == 200
    except OSError, ValueError:
        return False


async def _who_leads(finder: LeaderFinder, master: Master) -> cluster_pb2.GetLeaderReply | None:
    stub = cluster_pb2_grpc.ClusterStub(finder.channel(master.grpc))
    try:
        return await stub.GetLeader(cluster_pb2.GetLeaderRequest(), timeout=1)
    except grpc.aio.AioRpcError:
        return None


def _check_alive(cluster: ClusterFile) -> None:
    for member in cluster.members:
        if not is_alive(member.process):
            log = log_of(cluster, member)
            raise StartFailed(f"{member.id} exited; the end of {log}:\n{_log_tail(log)}")


def _log_tail(log: Path) -> str:
    try:
        lines = log.read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        lines = []
    return "\n".join(f"  {line}" for line in lines[-LOG_LINES_SHOWN:]) or "  (it is empty)"


def _read_ready(cluster: ClusterFile, member: Member) -> dict[str, Any] | None:
    """Return the ready file of this process, or None until it is ready and has an id."""
    try:
        text = _ready_file(cluster, member).read_text(encoding="utf-8")
    except FileNotFoundError:
        return None
    ready: dict[str, Any] = json.loads(text)
    process: ProcessIdentity | None = member.process
    is_its_own = process is not None and ready["pid"] == process.pid
    if not is_its_own or not ready["id"]:
        return None
    return ready


def _ready_file(cluster: ClusterFile, member: Member) -> Path:
    return cluster.directory / f"{member.id}.ready"


def _port(address: str) -> str:
    return address.rpartition(":")[2]
