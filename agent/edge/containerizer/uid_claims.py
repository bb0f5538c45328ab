"""Prevents agents on one machine from allocating the same uid to different users.

An agent claims a uid with a symlink from a machine-wide directory to its own directory. Creating a
symlink is atomic, and fails if it already exists.
"""

import os
from pathlib import Path
from typing import Final

import structlog

log = structlog.get_logger()

CLAIMS: Final = Path("/var/lib/trimast/task-uids")


class UidClaims:
    """One agent's claims on uids.

    Args:
        agent: The agent's directory, which exists as long as its sandboxes do.
    """

    def __init__(self, agent: Path, folder: Path = CLAIMS) -> None:
        self._agent = str(agent.absolute())
        self._folder = folder

    def claim(self, uid: int) -> bool:
        """Claim a uid and return whether that succeeded. Succeed if the directory is unusable."""
        link = self._folder / str(uid)
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            link.symlink_to(self._agent)
        except FileExistsError:
            return self._is_own(link)
        except OSError as error:
            log.warning("uid_claim_failed", folder=str(self._folder), error=str(error))
        return True

    def _is_own(self, link: Path) -> bool:
        owner = os.readlink(link)
        if owner == self._agent:
            return True
        if Path(owner).exists():
            return False
        temporary = link.with_name(f".{link.name}.{os.getpid()}")  # That agent was deleted.
        temporary.symlink_to(self._agent)
        temporary.replace(link)
        return os.readlink(link) == self._agent
