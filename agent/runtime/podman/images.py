"""Decides which image a task runs, in a store that all users of the machine share.

A task runs an image by its id. podman gets only full names, because it would match a short name
with an image of any registry, which another user may have pulled.
"""

import asyncio
import hashlib
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

from trimast.agent.core.limits import ImagePull
from trimast.agent.runtime.podman.client import Podman, PodmanFailed
from trimast.agent.runtime.podman.settings import PodmanRules
from trimast.model.identity import is_name
from trimast.model.jobs.image_reference import LOCAL_REGISTRY, parse_image_reference
from trimast.process.fair_slots import FairSlots

PULLS_MAX: Final = 16


class Images:
    """The images of this agent's tasks.

    Args:
        receipts: A directory with an empty file for each image that a user has pulled.
    """

    def __init__(self, podman: Podman, rules: PodmanRules, receipts: Path) -> None:
        self._podman = podman
        self._rules = rules
        self._receipts = receipts
        self._slots = FairSlots("pulls", PULLS_MAX)
        self._locks = WeakValueDictionary[tuple[str, str], asyncio.Lock]()

    async def provide(self, image: str, user: str = "", *, always: bool) -> str:
        """Return the id of an image, and pull it if necessary.

        Args:
            user: The owner of the task, or "" in a cluster that cannot tell users apart.
            always: Pull it even if the machine has it, unless the settings forbid pulling.

        Raises PodmanFailed, OSError, ValueError.
        """
        reference = parse_image_reference(image)
        policy = self._rules.pull
        may_reuse = policy is ImagePull.NEVER or not (always or policy is ImagePull.ALWAYS)
        # A user's tasks with the same image wait for one pull.
        async with self._locks.setdefault((user, image), asyncio.Lock()):
            if may_reuse:
                names = [reference.full_name(LOCAL_REGISTRY), reference.full_name()]
                for name in dict.fromkeys(names):
                    image_id = await self._podman.find_image(name)
                    if image_id is not None and self._may_use(user, name, image_id):
                        return image_id
            if policy is ImagePull.NEVER:
                raise PodmanFailed(
                    f"image {image} is not on this machine, and the agent has --image-pull never"
                )
            return await self._pull(user, reference.full_name())

    def _may_use(self, user: str, name: str, image_id: str) -> bool:
        """Return whether the operator has provided an image, or this user has pulled it."""
        is_provided = self._rules.pull is ImagePull.NEVER or name.startswith(f"{LOCAL_REGISTRY}/")
        return is_provided or not user or self._receipt(user, name, image_id).exists()

    async def _pull(self, user: str, name: str) -> str:
        async with self._slots.hold(user):
            image_id = await self._podman.pull(name, self._find_credentials(user))
        if user:
            await asyncio.to_thread(self._write_receipt, user, name, image_id)
        return image_id

    def _find_credentials(self, user: str) -> Path | None:
        if self._rules.auth_directory is None or not is_name(user):
            return None
        credentials = self._rules.auth_directory / f"{user}.json"
        if not credentials.exists():
            return None
        return credentials

    def _receipt(self, user: str, name: str, image_id: str) -> Path:
        return self._receipts / hashlib.sha256(f"{user} {name} {image_id}".encode()).hexdigest()

    def _write_receipt(self, user: str, name: str, image_id: str) -> None:
        self._receipts.mkdir(0o700, exist_ok=True)
        self._receipt(user, name, image_id).touch()
