"""Reads and writes `cluster.json`, the state of a local cluster between commands."""

import json
import os
import uuid
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any, Final

from trimast.cli.local_cluster.processes import ProcessMark, is_alive

FILE_NAME: Final = "cluster.json"
TARGETS_NAME: Final = "targets.json"
"""Scrape targets for `file_sd_configs` of Prometheus."""
FORMAT: Final = 1


class BadClusterFile(Exception):
    """The file is invalid; the text names file and problem."""


def default_folder() -> Path:
    state = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    return Path(state) / "trimast"


FIRST_TASK_PORT: Final = 31_000
TASK_PORTS: Final = 1_000


@dataclass(frozen=True, slots=True)
class Master:
    """
    Attributes:
        http, grpc, raft: `host:port` each.
        process: None before it is started.
    """

    id: str
    http: str
    grpc: str
    raft: str
    process: ProcessMark | None = None


@dataclass(frozen=True, slots=True)
class Agent:
    """
    Attributes:
        id: name in this cluster; its id at the masters is `agent_id`.
        resources: as text; "" for an equal part of the machine.
    """

    id: str
    http: str
    resources: str
    agent_id: str = ""
    process: ProcessMark | None = None


Member = Master | Agent


@dataclass(frozen=True, slots=True)
class ClusterFile:
    """A local cluster, whether it runs or not."""

    folder: Path
    name: str
    masters: tuple[Master, ...]
    agents: tuple[Agent, ...]
    allow_users: tuple[str, ...] = ()
    """Users who may use it besides root and its owner."""

    @property
    def members(self) -> tuple[Member, ...]:
        return (*self.masters, *self.agents)

    @property
    def alive(self) -> tuple[Member, ...]:
        return tuple(member for member in self.members if is_alive(member.process))

    @property
    def master_addresses(self) -> list[str]:
        return [master.grpc for master in self.masters]

    @property
    def http_addresses(self) -> dict[str, str]:
        """Of the masters, by id."""
        return {master.id: master.http for master in self.masters}

    def task_ports(self, agent: Agent) -> str:
        """Ports for the tasks of this agent, like 31000-31332: all agents share one machine."""
        number = [each.id for each in self.agents].index(agent.id)
        count = TASK_PORTS // len(self.agents)
        first = FIRST_TASK_PORT + number * count
        return f"{first}-{first + count - 1}"

    def member(self, member_id: str) -> Member | None:
        return next((member for member in self.members if member.id == member_id), None)

    def replaced(self, new: Member) -> "ClusterFile":
        """A copy in which `new` replaces the member with the same id."""
        if isinstance(new, Master):
            masters = tuple(new if old.id == new.id else old for old in self.masters)
            return replace(self, masters=masters)
        agents = tuple(new if old.id == new.id else old for old in self.agents)
        return replace(self, agents=agents)

    def as_printed(self) -> dict[str, Any]:
        """The output of `trimast up --json`, which scripts rely on."""
        return {
            "dir": str(self.folder),
            "masters": [
                {"id": m.id, "http": m.http, "grpc": m.grpc, "pid": _pid(m)} for m in self.masters
            ],
            "agents": [
                {"id": a.agent_id or a.id, "http": a.http, "pid": _pid(a)} for a in self.agents
            ],
        }


def load(folder: Path) -> ClusterFile | None:
    """Returns None if there is no cluster.

    Raises:
        BadClusterFile: the file cannot be read.
    """
    path = folder / FILE_NAME
    try:
        document = json.loads(path.read_text(encoding="utf-8"))
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        raise BadClusterFile(f"{path} cannot be read: {error}") from error
    try:
        if "format" in document:
            raise BadClusterFile(
                f"{folder} was written by a development build from before format 1, and cannot be "
                "converted. It was not changed. Stop and delete it with that build (trimast down "
                "--delete), or use another --dir"
            )
        if document["data_format"] != FORMAT:
            raise BadClusterFile(f"{path} is of format {document['data_format']}, not {FORMAT}")
        return ClusterFile(
            folder=folder,
            name=document["name"],
            masters=tuple(Master(**_with_process(each)) for each in document["masters"]),
            agents=tuple(Agent(**_with_process(each)) for each in document["agents"]),
            allow_users=tuple(document["allow_users"]),
        )
    except (KeyError, TypeError) as error:
        raise BadClusterFile(f"{path} is not a cluster file: {error!r}") from error


def save(cluster: ClusterFile) -> None:
    """Atomic: a crash leaves the old file or the new one."""
    document = {
        "data_format": FORMAT,
        "name": cluster.name,
        "allow_users": cluster.allow_users,
        "masters": [asdict(master) for master in cluster.masters],
        "agents": [asdict(agent) for agent in cluster.agents],
    }
    write_whole(cluster.folder / FILE_NAME, json.dumps(document, indent=2) + "\n")
    write_whole(cluster.folder / TARGETS_NAME, json.dumps(_targets(cluster), indent=2) + "\n")


def write_whole(path: Path, text: str) -> None:
    draft = path.with_name(f".{path.name}.{uuid.uuid4().hex}")
    with draft.open("w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    draft.replace(path)


def planned(
    folder: Path,
    ports: Sequence[int],
    masters: int,
    agents: int,
    resources: str,
) -> ClusterFile:
    """A new cluster, not started yet. Needs three ports for each master, one for each agent."""
    left = iter(f"127.0.0.1:{port}" for port in ports)
    return ClusterFile(
        folder=folder,
        name=f"local-{uuid.uuid4().hex[:8]}",
        masters=tuple(
            Master(f"m{number}", http=next(left), grpc=next(left), raft=next(left))
            for number in range(1, masters + 1)
        ),
        agents=tuple(
            Agent(f"a{number}", http=next(left), resources=resources)
            for number in range(1, agents + 1)
        ),
    )


def with_agents(
    cluster: ClusterFile, ports: Sequence[int], count: int, resources: str
) -> ClusterFile:
    """The cluster with other agents, to be started again. Those that stay keep their data.

    Args:
        ports: for the additional agents.
    """
    kept = [replace(agent, resources=resources) for agent in cluster.agents[:count]]
    new = (
        Agent(f"a{number}", http=f"127.0.0.1:{port}", resources=resources)
        for number, port in enumerate(ports, len(kept) + 1)
    )
    return replace(cluster, agents=(*kept, *new))


def _targets(cluster: ClusterFile) -> list[dict[str, Any]]:
    return [
        {
            "labels": {"cluster": cluster.name, "role": role},
            "targets": [member.http for member in members],
        }
        for role, members in (("master", cluster.masters), ("agent", cluster.agents))
        if members
    ]


def _pid(member: Member) -> int | None:
    return member.process.pid if member.process is not None else None


def _with_process(fields: dict[str, Any]) -> dict[str, Any]:
    process = fields["process"]
    return {**fields, "process": ProcessMark(**process) if process is not None else None}
