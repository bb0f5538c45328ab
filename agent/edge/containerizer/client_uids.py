"""Gives each client a uid of its own on this agent, for tasks that name no user.

So a task cannot read the files, environment or memory of another client's. A uid is never given to
a second client: files of the first may be left.
"""

import pwd
import threading
from pathlib import Path
from typing import Final

import structlog

from agent.codecs.json_codec import DecodeError, Decoder, encode
from agent.edge.containerizer.uid_claims import UidClaims
from agent.isolation.users import CLIENT
from trimast.edge.tls.identity_folder import write_private

log = structlog.get_logger()

NAME: Final = "client_uids.json"
IMAGE_NAME: Final = "client_image_uids.json"
IMAGE_UIDS: Final = 65_536
"""How many an image may use."""
_DECODER: Final = Decoder[dict[str, int]](dict[str, int])


class ClientUids:
    """May be used by several threads.

    Args:
        folder: exists.
        uids: those that the agent may give away.
        size: how many each client gets. Its user is the first of them.
        name: of the file that says who has which.
        claims: compares them with those of other agents on this machine.
    """

    def __init__(
        self,
        folder: Path,
        uids: range,
        *,
        size: int = 1,
        name: str = NAME,
        claims: UidClaims | None = None,
    ) -> None:
        self._path = folder / name
        self._uids = uids
        self._size = size
        self._claims = claims
        self._known: dict[str, int] | None = None
        self._lock = threading.Lock()

    def user(self, name: str) -> str:
        """The user to run as: for `client:ann` the number of its uid, otherwise the same name.

        Raises:
            OSError: the new uid cannot be written down.
            ValueError: the file is damaged, or no uid is left.
        """
        if not name.startswith(CLIENT):
            return name
        client = name.removeprefix(CLIENT)
        with self._lock:
            known = self._read()
            if client not in known:
                uid = self._next(known)
                # Written first: after a crash, another client must not get it.
                write_private(self._path, encode({**known, client: uid}))
                known[client] = uid
                log.info("client_uid_given", client=client, uid=uid)
            return str(known[client])

    def _next(self, known: dict[str, int]) -> int:
        used = set(known.values())
        for uid in self._uids[:: self._size]:
            is_whole = uid + self._size - 1 in self._uids
            if is_whole and uid not in used and not _exists(uid) and self._claim(uid):
                return uid
        setting = "--task-uids" if self._size == 1 else "--image-uids"
        raise ValueError(f"all uids of {setting} are in use: {self._uids[0]}-{self._uids[-1]}")

    def _read(self) -> dict[str, int]:
        if self._known is None:
            try:
                read = _DECODER.decode(self._path.read_bytes())
            except FileNotFoundError:
                read = {}
            except DecodeError as error:
                raise ValueError(f"{self._path} does not have the uids of clients") from error
            self._known = read
            for client, uid in read.items():
                if not self._claim(uid):
                    log.error("client_uid_of_another_agent", client=client, uid=uid)
        return self._known

    def _claim(self, uid: int) -> bool:
        return self._claims is None or self._claims.claim(uid)


def _exists(uid: int) -> bool:
    """Whether the machine has a user with this uid."""
    try:
        pwd.getpwuid(uid)
    except KeyError:
        return False
    return True
