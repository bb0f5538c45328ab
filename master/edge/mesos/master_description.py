"""Describes this master to Mesos clients."""

from typing import Any, Final

from master.config import MasterConfig
from master.edge.directory import Directory
from master.edge.leadership import ActiveLeader
from master.edge.master_info import master_info
from trimast.edge.mesos.facts import MASTER_CAPABILITIES, version_document
from trimast.edge.mesos.flags import flags_of


class MasterDescription:
    """The description of this master. `started_s` is its start as Unix time."""

    def __init__(self, config: MasterConfig, directory: Directory, started_s: float) -> None:
        # Settings contain no secrets, only the names of files that do.
        self.flags: Final = flags_of(config)
        self.started_s: Final = started_s
        self.cluster: Final = config.cluster
        self.directory: Final = directory

    def document(self, leader: ActiveLeader) -> dict[str, Any]:
        """Return the fields of `/state` that describe the leader."""
        info = master_info(self.directory)
        return {
            **version_document(),
            "start_time": self.started_s,
            "elected_time": leader.began_at_ms / 1000,
            "id": info.id,
            "pid": info.pid,
            "hostname": info.hostname,
            "capabilities": (*MASTER_CAPABILITIES, "QUOTA_V2"),
            "leader": info.pid,
            "leader_info": {
                "id": info.id,
                "pid": info.pid,
                "port": info.port,
                "hostname": info.hostname,
            },
            "cluster": self.cluster,
            "flags": self.flags,
        }
