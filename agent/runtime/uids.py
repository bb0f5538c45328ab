"""Gives each user separate uids on this machine, from a range in the settings of the agent.

A task therefore cannot read the files, environment or memory of another user's tasks. A uid is
never reassigned, because files of its first user may remain.

Agents on one machine must not allocate the same uid to different users. An agent claims a uid with
a symlink from a machine-wide directory to its own directory. Creating a symlink is atomic, and
fails if it already exists.
"""

import os
import pwd
import threading
from pathlib import Path
from typing import Final

import structlog

from trimast.agent.core.users import CLIENT
from trimast.agent.launcher.json_codec import DecodeError, Decoder, encode
from trimast.auth.identity_directory import write_private

log = structlog.get_logger()

CLAIMS: Final = Path("/var/lib/trimast/task-uids")


class UidClaims:
    """One agent's claims on uids.

    Args:
        agent: The agent's directory, which exists as long as its sandboxes do.
    """

    def __init__(self, agent: Path, directory: Path = CLAIMS) -> None:
        self._agent = str(agent.absolute())
        self._directory = directory

    def claim(self, uid: int) -> bool:
        """Claim a uid and return whether that succeeded. Succeed if the directory is unusable."""
        link = self._directory / str(uid)
        try:
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            link.symlink_to(self._agent)
        except FileExistsError:
            return self._is_own(link)
        except OSError as error:
            log.warning("uid_claim_failed", directory=str(self._directory), error=str(error))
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


UIDS_FILE_NAME: Final = "client_uids.json"
IMAGE_UIDS_FILE_NAME: Final = "client_image_uids.json"
_DECODER: Final = Decoder[dict[str, int]](dict[str, int])


class UidAllocator:
    """A thread-safe, persistent mapping from users to uids.

    Args:
        directory: An existing directory for the file.
        uids: The range to allocate from.
        size: The number of uids per user. Tasks run as the first one.
        name: The name of the file that stores the mapping.
        claims: Prevents conflicts with other agents on this machine.
    """

    def __init__(
        self,
        directory: Path,
        uids: range,
        *,
        size: int = 1,
        name: str = UIDS_FILE_NAME,
        claims: UidClaims | None = None,
    ) -> None:
        self._path = directory / name
        self._uids = uids
        self._size = size
        self._claims = claims
        self._known: dict[str, int] | None = None
        self._lock = threading.Lock()

    def user(self, name: str) -> str:
        """Return the Unix user to run as: the allocated uid for `client:ann`, otherwise `name`.

        Raises:
            OSError: The new uid cannot be stored.
            ValueError: The file is corrupt, or no uid is left.
        """
        if not name.startswith(CLIENT):
            return name
        client = name.removeprefix(CLIENT)
        with self._lock:
            known = self._read()
            if client not in known:
                uid = self._find_free_uid(known)
                # Persist the uid before using it, so that no other user gets it after a crash.
                write_private(self._path, encode({**known, client: uid}))
                known[client] = uid
                log.info("uid_allocated", client=client, uid=uid)
            return str(known[client])

    def _find_free_uid(self, known: dict[str, int]) -> int:
        used = set(known.values())
        for uid in self._uids[:: self._size]:
            is_whole = uid + self._size - 1 in self._uids
            if is_whole and uid not in used and not has_account(uid) and self._claim(uid):
                return uid
        setting = "--task-uids" if self._size == 1 else "--image-uids"
        raise ValueError(f"all uids of {setting} are in use: {self._uids[0]}-{self._uids[-1]}")

    def _read(self) -> dict[str, int]:
        if self._known is None:
            read = read_uids(self._path)
            self._known = read
            for client, uid in read.items():
                if not self._claim(uid):
                    log.error("uid_claimed_by_another_agent", client=client, uid=uid)
        return self._known

    def _claim(self, uid: int) -> bool:
        return self._claims is None or self._claims.claim(uid)


def read_uids(path: Path) -> dict[str, int]:
    """Return a stored mapping of users to uids, if there is one. Raises OSError, ValueError."""
    try:
        return _DECODER.decode(path.read_bytes())
    except FileNotFoundError:
        return {}
    except DecodeError as error:
        raise ValueError(f"{path} is not a valid mapping of users to uids") from error


def has_account(uid: int) -> bool:
    """Return whether the machine has a Unix user with this uid."""
    try:
        pwd.getpwuid(uid)
    except KeyError:
        return False
    return True
