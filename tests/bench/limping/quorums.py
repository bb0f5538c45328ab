"""Clusters of Trimast and of etcd behind one interface, each member on a disk of its own."""

import asyncio
import sys
import tempfile
import uuid
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, Final

import aiohttp

from tests.bench.replication import etcd, processes
from tests.harness.faults.loop_disk import LoopDisk, loop_disk
from tests.harness.faults.machine_faults import DelayProxy
from trimast.local.lifecycle import free_ports

_START_TIMEOUT_S: Final = 60.0


@dataclass(slots=True, kw_only=True)
class Member:
    """One process of a quorum.

    Attributes:
        dialed_port: The port at which its peers reach `raft_port`, possibly through a proxy.
    """

    name: str
    disk: LoopDisk
    http_port: int
    grpc_port: int
    raft_port: int
    dialed_port: int
    pid: int = 0

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.http_port}"


class Quorum(ABC):
    """A cluster, whose attributes exist within `running`."""

    title: str
    directory: Path
    members: list[Member]
    proxy: DelayProxy
    _session: aiohttp.ClientSession

    @abstractmethod
    def _command(self, member: Member) -> list[str]: ...

    @abstractmethod
    async def _read_state(self, member: Member) -> tuple[bool, int]:
        """Return whether the member leads, and its term. Raises `ClientError` if it is unready."""

    @abstractmethod
    async def write(self, member: Member) -> None:
        """Commit one write through this member, or raise `aiohttp.ClientError`."""

    @asynccontextmanager
    async def running(self, size: int, *, has_proxy: bool) -> AsyncIterator[None]:
        async with AsyncExitStack() as stack:
            name = stack.enter_context(tempfile.TemporaryDirectory(prefix="trimast-bench-"))
            self.directory = Path(name)
            self._session = await stack.enter_async_context(aiohttp.ClientSession())
            self.proxy = DelayProxy()
            stack.callback(self.proxy.close)
            ports = iter(free_ports(3 * size, Random()))
            self.members = []
            for number in range(1, size + 1):
                raft_port = next(ports)
                member = Member(
                    name=f"m{number}",
                    disk=stack.enter_context(loop_disk(self.directory / f"m{number}")),
                    http_port=next(ports),
                    grpc_port=next(ports),
                    raft_port=raft_port,
                    dialed_port=await self.proxy.forward_to(raft_port) if has_proxy else raft_port,
                )
                self.members.append(member)
            for member in self.members:
                process = processes.start(self._command(member), self.log_of(member))
                stack.callback(processes.kill, process)
                member.pid = process.pid
            yield

    def log_of(self, member: Member) -> Path:
        return self.directory / f"{member.name}.log"

    async def await_leader(self) -> tuple[Member, int]:
        """Wait until all members are ready and one leads. Return that member and its term."""
        async with asyncio.timeout(_START_TIMEOUT_S):
            while True:
                with suppress(aiohttp.ClientError):
                    states = [await self._read_state(member) for member in self.members]
                    for member, (is_leader, term) in zip(self.members, states, strict=True):
                        if is_leader:
                            return member, term
                await asyncio.sleep(0.1)

    async def _request(self, method: str, url: str, body: object = None) -> Any:
        async with self._session.request(method, url, json=body, raise_for_status=True) as response:
            return await response.json()


class Masters(Quorum):
    """The masters of one build of Trimast. A write submits a job."""

    def __init__(self, title: str, checkout: str) -> None:
        self.title = title
        self._checkout = checkout

    def _command(self, member: Member) -> list[str]:
        peers = ",".join(
            f"{peer.name}=127.0.0.1:{peer.dialed_port}"
            f"/127.0.0.1:{peer.grpc_port}/127.0.0.1:{peer.http_port}"
            for peer in self.members
        )
        return [
            *(
                "env",
                f"PYTHONPATH={self._checkout}",
                sys.executable,
                "-P",
                "-m",
                "trimast.cli",
                "master",
            ),
            *("--id", member.name, "--data-dir", str(member.disk.path), "--peers", peers),
            *("--http-port", str(member.http_port), "--grpc-port", str(member.grpc_port)),
            *("--raft-port", str(member.raft_port)),
        ]

    async def _read_state(self, member: Member) -> tuple[bool, int]:
        await self._request("GET", f"{member.url}/ready")
        health = await self._request("GET", f"{member.url}/health")
        return health["leading"], health["term"]

    async def write(self, member: Member) -> None:
        job = {"name": f"write-{uuid.uuid4().hex}", "command": "true"}
        await self._request("POST", f"{member.url}/v1/jobs", job)


class Etcd(Quorum):
    """etcd with its default settings. A write puts a key."""

    title = "etcd"

    def _command(self, member: Member) -> list[str]:
        return etcd.member_command(
            member.name,
            data_directory=member.disk.path / "etcd",
            client_port=member.http_port,
            listen_port=member.raft_port,
            peer_ports={peer.name: peer.dialed_port for peer in self.members},
        )

    async def _read_state(self, member: Member) -> tuple[bool, int]:
        status = await self._request("POST", f"{member.url}/v3/maintenance/status", {})
        return status.get("leader") == status["header"]["member_id"], int(status["raftTerm"])

    async def write(self, member: Member) -> None:
        await self._request("POST", f"{member.url}/v3/kv/put", {"key": "aw==", "value": "dg=="})
