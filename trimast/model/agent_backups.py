"""The backups that agents keep. See docs/decisions/0199-backups-on-agents.md."""

import re
from typing import Final, NamedTuple

from trimast.model.value import Value

AGENT_BACKUP_PATH: Final = "/backups"
"""The route of an agent to which the leader sends a backup. No route reads one."""
BACKUPS_DIRECTORY: Final = "backups"
"""The directory in an agent's work directory."""
HOLDERS_FILE: Final = "holders"
"""The file in that directory with the id and the host of each holder, one holder per line."""
AUTHENTICATION_KEY_PATH: Final = "/v1/backups/authentication-key"
_NAME: Final = re.compile(r"([0-9A-Za-z-]{1,64})_([0-9]{1,14})_([0-9]{1,20})\.backup")


class BackupName(NamedTuple):
    """The name of a backup on an agent.

    Attributes:
        cluster_uuid: It keeps a new cluster from replacing the last backup of a lost one.
        made_at_ms: The wall clock time of the backup.
        log_index: The index of the last log entry in the backup.
    """

    cluster_uuid: str
    made_at_ms: int
    log_index: int

    def __str__(self) -> str:
        return f"{self.cluster_uuid}_{self.made_at_ms}_{self.log_index}.backup"


def parse_backup_name(text: str) -> BackupName | None:
    """Return the parts of a file name, or None if it is not that of a backup."""
    found = _NAME.fullmatch(text)
    if found is None:
        return None
    return BackupName(found[1], int(found[2]), int(found[3]))


class BackupHolder(Value):
    """An agent that keeps the newest backup.

    Attributes:
        host: The address of its machine.
    """

    agent_id: str
    host: str


class BackupHolders(Value):
    """The agents that keep the newest backups.

    Attributes:
        since: The name of the first backup that exactly these agents have taken. All other agents
            delete older backups, which a replaced recovery key may still open.
    """

    since: str
    agents: tuple[BackupHolder, ...]
