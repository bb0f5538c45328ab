"""Nomad as a peer: three servers and three clients on loopback, which run programs with `raw_exec`.

`make bench-setup` installs it.
"""

import asyncio
import json
import shutil
import subprocess
import sys
import time
import uuid
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, Final

import aiohttp

from trimast.local.lifecycle import HOST, free_ports
from trimast.process.mounts import read_mounts

MEMBERS: Final = 3
POLL_S: Final = 0.01
START_TIMEOUT_S: Final = 60.0
_INSTALLED: Final = Path(sys.prefix, "nomad", "bin", "nomad")


def program() -> str | None:
    """None if it is not installed."""
    return str(_INSTALLED) if _INSTALLED.exists() else shutil.which("nomad")


@dataclass(frozen=True, slots=True)
class _Ports:
    http: int
    rpc: int
    serf: int


class Nomad:
    """A Nomad cluster on loopback.

    Attributes:
        servers, clients: their processes.
    """

    def __init__(self, directory: Path, session: aiohttp.ClientSession) -> None:
        self._directory = directory
        self._session = session
        ports = iter(free_ports(6 * MEMBERS, Random()))
        members = [_Ports(*each) for each in zip(ports, ports, ports, strict=True)]
        self._servers, self._clients = members[:MEMBERS], members[MEMBERS:]
        self.servers: list[subprocess.Popen[bytes]] = []
        self.clients: list[subprocess.Popen[bytes]] = []

    async def start(self) -> None:
        self.servers = [self._start_server(number) for number in range(MEMBERS)]
        self.clients = [self._start_client(number) for number in range(MEMBERS)]
        await self._wait_until_whole()

    def stop(self) -> None:
        for process in (*self.clients, *self.servers):
            process.kill()
            process.wait()
        # Each task had a file system for its secrets.
        mounted = [mount.path for mount in read_mounts()]
        for path in (path for path in mounted if path.startswith(f"{self._directory}/")):
            subprocess.run(["umount", path], check=True)

    async def submit(self, command: Sequence[str], count: int = 1) -> str:
        """Returns the name of the job once a server has accepted it."""
        name = f"bench-{uuid.uuid4().hex[:8]}"
        job = {"Job": _job(name, command, count)}
        while True:
            if await self._ask("jobs", job) is not None:
                return name
            await asyncio.sleep(POLL_S)

    async def wait(self, name: str, count: int) -> None:
        """Wait until all tasks of the job have finished."""
        while True:
            response = await self._ask(f"job/{name}/summary")
            if response and response["Summary"]["all"]["Complete"] == count:
                return
            await asyncio.sleep(POLL_S)

    async def find_leader(self) -> int:
        """Return the number of the leading server."""
        return self._number_at(await self._ask("status/leader"))

    async def list_voters(self) -> set[int]:
        """Return the numbers of the voting servers, or an empty set while no leader responds."""
        configuration = await self._ask("operator/raft/configuration")
        if configuration is None:
            return set()
        servers = configuration["Servers"]
        return {self._number_at(server["Address"]) for server in servers if server["Voter"]}

    async def add_server(self) -> None:
        """Start one more server, with a new name and an empty directory."""
        self._servers.append(_Ports(*free_ports(3, Random())))
        self.servers.append(self._start_server(len(self.servers)))

    def kill_server(self, number: int) -> None:
        self.servers[number].kill()

    async def kill_leader(self) -> int:
        """Returns the wall clock at the kill, in ns."""
        self._killed = await self.find_leader()
        killed_ns = time.time_ns()
        self.kill_server(self._killed)
        return killed_ns

    async def revive(self) -> None:
        """Start the server that was killed."""
        self.servers[self._killed].wait()
        self.servers[self._killed] = self._start_server(self._killed)
        await self._wait_until_whole()

    def _number_at(self, address: str) -> int:
        return [f"{HOST}:{ports.rpc}" for ports in self._servers].index(address)

    async def _wait_until_whole(self) -> None:
        async with asyncio.timeout(START_TIMEOUT_S):
            while not await self._is_whole():  # noqa: ASYNC110 - other processes change it
                await asyncio.sleep(POLL_S)

    async def _is_whole(self) -> bool:
        """Whether enough servers are healthy to lose a minority, and all clients accept tasks."""
        health = await self._ask("operator/autopilot/health")
        nodes = await self._ask("nodes")
        return (
            bool(health and health["FailureTolerance"] == (MEMBERS - 1) // 2)
            and [each["Status"] for each in nodes or ()] == ["ready"] * MEMBERS
        )

    async def _ask(self, path: str, body: Any = None) -> Any:
        """Return the response of the first server that responds, or None."""
        for ports in self._servers:
            url = f"http://{HOST}:{ports.http}/v1/{path}"
            method = "GET" if body is None else "POST"
            try:
                async with self._session.request(method, url, json=body) as response:
                    if response.ok:
                        return await response.json()
            except aiohttp.ClientError:
                continue
        return None

    def _start_server(self, number: int) -> subprocess.Popen[bytes]:
        others = [f"{HOST}:{each.serf}" for each in self._servers]
        join = {"retry_join": others, "retry_interval": "1s"}
        server = {"enabled": True, "bootstrap_expect": MEMBERS, "server_join": join}
        return self._start(f"s{number}", self._servers[number], {"server": server})

    def _start_client(self, number: int) -> subprocess.Popen[bytes]:
        servers = [f"{HOST}:{each.rpc}" for each in self._servers]
        no_cloud = {"fingerprint.denylist": "env_aws,env_azure,env_digitalocean,env_gce"}
        client = {"enabled": True, "servers": servers, "network_interface": "lo"}
        client["options"] = no_cloud
        plugin = {"raw_exec": {"config": {"enabled": True}}}
        settings = {"client": client, "plugin": plugin}
        return self._start(f"c{number}", self._clients[number], settings)

    def _start(self, name: str, ports: _Ports, settings: Any) -> subprocess.Popen[bytes]:
        everywhere = {
            "name": name,
            "data_dir": str(self._directory / name),
            "bind_addr": HOST,
            "advertise": {"http": HOST, "rpc": HOST, "serf": HOST},
            "ports": {"http": ports.http, "rpc": ports.rpc, "serf": ports.serf},
            "disable_update_check": True,
        }
        file = self._directory / f"{name}.json"
        file.write_text(json.dumps(everywhere | settings))
        with (self._directory / f"{name}.log").open("ab") as log:
            command = [str(program()), "agent", "-config", str(file)]
            return subprocess.Popen(command, stdout=log, stderr=log)


@asynccontextmanager
async def running(directory: Path) -> AsyncIterator[Nomad]:
    async with aiohttp.ClientSession() as session:
        nomad = Nomad(directory, session)
        try:
            await nomad.start()
            yield nomad
        finally:
            nomad.stop()


def _job(name: str, command: Sequence[str], count: int) -> dict[str, Any]:
    """With the least resources that it accepts for a task."""
    task = {
        "Name": "task",
        "Driver": "raw_exec",
        "Config": {"command": command[0], "args": list(command[1:])},
        "Resources": {"CPU": 1, "MemoryMB": 10},
        "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1},
    }
    group = {"Name": "all", "Count": count, "Tasks": [task], "EphemeralDisk": {"SizeMB": 10}}
    return {"ID": name, "Name": name, "Type": "batch", "Datacenters": ["*"], "TaskGroups": [group]}
