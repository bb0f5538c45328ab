"""Decides which image a task runs, in a store that all users of the machine share.

A task runs an image by its id. podman gets only full names, because it would match a short name
with an image of any registry, which another user may have pulled.
"""

import asyncio
import hashlib
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

from trimast.agent.core.limits import ImagePull
from trimast.agent.runtime.podman.client import Podman, PodmanFailed
from trimast.agent.runtime.podman.image_collector import ImageCollector
from trimast.agent.runtime.podman.pull_journal import Pull, PullJournal
from trimast.agent.runtime.podman.settings import PodmanRules
from trimast.model.identity import is_name
from trimast.model.jobs.image_reference import (
    LOCAL_REGISTRY,
    is_local,
    parse_image_reference,
    with_digest,
)
from trimast.model.value import Value
from trimast.process.fair_slots import FairSlots

PULLS_MAX: Final = 16


class ProvidedImage(Value):
    """An image on this machine. Its digest is "" unless the masters have asked for it."""

    image_id: str
    digest: str = ""

    @classmethod
    def local(cls, image_id: str) -> ProvidedImage:
        """Return an image from no registry, whose id is reported in place of a digest."""
        return cls(image_id, digest=image_id)


class Images:
    """The images of this agent's tasks.

    Args:
        receipts: A directory with an empty file for each image that a user has pulled.
    """

    def __init__(self, podman: Podman, rules: PodmanRules, receipts: Path) -> None:
        self._podman = podman
        self._rules = rules
        self._receipts = receipts
        self.collector: Final = ImageCollector(podman, receipts / "images")
        self._journal = PullJournal(podman, receipts.with_name("unsynced-pulls"))
        self._repairing = asyncio.Lock()
        self._slots = FairSlots("pulls", PULLS_MAX)
        self._pull_locks = WeakValueDictionary[tuple[str, str], asyncio.Lock]()
        # An agent that may no longer pull could not get its images back.
        self._may_collect = rules.keep_ms > 0 and rules.pull is not ImagePull.NEVER

    async def keep_collecting(self) -> None:
        """Remove the images that have been unused for long, until cancelled."""
        if self._may_collect:
            await self.collector.keep_collecting(self._rules.keep_ms / 1000)

    async def free_unused(self) -> None:
        """Remove the images that may give way when the disk is short of space."""
        if self._may_collect:
            await self.collector.try_collect()

    async def provide(self, image: str, user: str = "", *, always: bool) -> str:
        """Return the id of an image, and pull it if necessary.

        Args:
            user: The owner of the task, or "" in a cluster that cannot tell users apart.
            always: Pull it even if the machine has it, unless the settings forbid pulling.

        Raises PodmanFailed, OSError, ValueError.
        """
        async with self.collector.paused(parse_image_reference(image).full_name()):
            failed_syncs = self._journal.failed_syncs
            image_id = await self._find_or_pull(image, user, always=always)
            await self._journal.sync(image_id)
            if self._journal.failed_syncs != failed_syncs:  # Another task has got the error.
                raise PodmanFailed(f"the image {image} cannot be written to disk")
            await asyncio.to_thread(self.collector.record_use, image_id)
        return image_id

    async def resolve(self, image: str, user: str = "", local_id: str = "") -> ProvidedImage:
        """Return the image that a tag stands for now. Raises PodmanFailed, OSError, ValueError.

        Args:
            local_id: An image that takes precedence, if it is here and the user may run it.
        """
        if local_id and self._rules.pull is not ImagePull.ALWAYS:
            names = await self._podman.list_names(local_id)
            if any(self._may_use(user, name, local_id) for name in names):
                return ProvidedImage.local(local_id)
        if self._rules.pull is ImagePull.NEVER or is_local(image):
            return ProvidedImage.local(await self.provide(image, user, always=False))
        reference = parse_image_reference(image)
        may_reuse = self._rules.pull is not ImagePull.ALWAYS
        if may_reuse and not reference.registry:
            built_id = await self._podman.find_image(reference.full_name(LOCAL_REGISTRY))
            if built_id is not None:
                return ProvidedImage.local(built_id)
        name = reference.full_name()
        try:
            image_id = await self.provide(name, user, always=True)
        except PodmanFailed:
            # The operator may have loaded it. What we have pulled earlier may be out of date.
            loaded_id = await self._podman.find_image(name)
            if not may_reuse or loaded_id is None:
                raise
            if not await self._is_loaded_for(user, name, loaded_id):
                raise
            return ProvidedImage.local(loaded_id)
        return ProvidedImage(image_id, await self._find_digest(name, user, image_id))

    async def identify(self, name: str, user: str, image_id: str) -> str:
        """Return how other attempts can run the image of a container whose version has no pin.

        The result is `ID NAME`. The name has a digest if the registry still has the image.
        Raises OSError, ValueError.
        """
        name = parse_image_reference(name).full_name()
        # This user already runs the image, but may have no receipt. Without users,
        # a receipt would only make an image that the operator has loaded count as pulled.
        if user:
            await asyncio.to_thread(self._write_receipt, user, name, image_id)
        if self._rules.pull is ImagePull.NEVER or is_local(name):
            return f"{image_id} {name}"
        try:
            digest = await self._find_digest(name, user, image_id)
        except PodmanFailed:
            return f"{image_id} {name}"
        await asyncio.to_thread(self._write_receipt, user, name, image_id)
        return f"{image_id} {with_digest(name, digest)}"

    async def _is_loaded_for(self, user: str, name: str, image_id: str) -> bool:
        if self._receipt(user, name, image_id).exists():
            return False
        if self._journal.may_be_damaged(name, image_id):
            await self._journal.verify(image_id)
        return self._may_use(user, name, image_id)

    async def _find_digest(self, name: str, user: str, image_id: str) -> str:
        """Return a digest by which other agents can pull an image.

        podman also lists the digests that the image has in other registries, so each is tried.
        That also gives the image a name which it keeps when the tag moves.
        """
        failure = PodmanFailed(f"podman lists no digest for the image {name}")
        pullable: list[str] = []
        digests = await self._podman.list_digests(image_id)
        for digest in digests:
            try:
                if await self._pull(user, with_digest(name, digest)) == image_id:
                    pullable.append(digest)
            except PodmanFailed as error:
                failure = error
        if not pullable:
            raise failure
        if len(digests) > 1:
            # Only the digest of an index also suits the agents of other architectures.
            credentials = self._find_credentials(user)
            for digest in pullable:
                if await self._podman.is_index(with_digest(name, digest), credentials):
                    return digest
            if pullable != digests and await self._podman.is_index(name, credentials):
                raise failure  # The pull of the index has failed.
        return pullable[0]

    async def _find_or_pull(self, image: str, user: str, *, always: bool) -> str:
        reference = parse_image_reference(image)
        policy = self._rules.pull
        may_reuse = policy is ImagePull.NEVER or not (always or policy is ImagePull.ALWAYS)
        # The tasks of a user that want the same image wait for one pull.
        async with self._pull_locks.setdefault((user, image), asyncio.Lock()):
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
            return await self._repair_and_pull(user, reference.full_name())

    def _may_use(self, user: str, name: str, image_id: str) -> bool:
        """Return whether the operator has provided an image, or this user has pulled it."""
        if self._rules.pull is not ImagePull.NEVER and self._journal.may_be_damaged(name, image_id):
            return False
        is_provided = self._rules.pull is ImagePull.NEVER or is_local(name)
        return is_provided or not user or self._receipt(user, name, image_id).exists()

    async def _repair_and_pull(self, user: str, name: str) -> str:
        """Pull an image without reusing a layer that a power cut may have damaged."""
        if self._journal.list_interrupted(name):
            async with self._repairing:
                if interrupted := self._journal.list_interrupted(name):
                    await self._remove_damaged(interrupted)
                    image_id = await self._pull_and_adopt(user, name)
                    # Until now, the registry may have been away, and the removal incomplete.
                    for pull in interrupted:
                        await self._journal.forget(pull)
                    return image_id
        return await self._pull_and_adopt(user, name)

    async def _remove_damaged(self, interrupted: list[Pull]) -> None:
        damaged: set[str] = set()
        for pull in interrupted:
            found_id = await self._podman.find_image(pull.name)
            suspects: set[str] = set()
            # podman deletes layers only with their image, so the pull must be completed first.
            with suppress(PodmanFailed):
                suspects.add(await self._pull(pull.user, pull.name))
            if found_id is not None and found_id not in suspects | pull.earlier_ids:
                # Unless we have pulled it, the operator may have loaded it since, as the only copy.
                was_pulled = self._receipt(pull.user, pull.name, found_id).exists()
                if was_pulled or not await self._journal.verify(found_id):
                    suspects.add(found_id)
            damaged |= suspects - pull.earlier_ids
        for image_id, image in (await self._podman.list_images()).items():
            # A container is created only after a sync, so its image is sound.
            if image_id in damaged and not image.is_used:
                await self._podman.remove_image(image_id)

    async def _pull_and_adopt(self, user: str, name: str) -> str:
        """Pull an image, and leave it to the collector if the machine has certainly lacked it."""
        try:
            present = await self._podman.list_images()
        except PodmanFailed:  # An image may have been removed during the listing.
            present = None
        try:
            async with self._journal.record(user, name, frozenset(present or ())) as pull:
                image_id = await self._pull(user, name)
        except PodmanFailed:
            await self._journal.sync()  # Some layers may have arrived.
            raise
        if image_id in pull.earlier_ids:
            await self._journal.forget(pull)
        elif present is not None:
            await asyncio.to_thread(self.collector.record_pull, image_id, name, is_new=True)
            await asyncio.to_thread(self.collector.record_owner, image_id, user)
        return image_id

    async def _pull(self, user: str, name: str) -> str:
        async with self._slots.hold(user):
            image_id = await self._pull_and_clean_up(user, name)
        await asyncio.to_thread(self._write_receipt, user, name, image_id)
        await asyncio.to_thread(self.collector.record_pull, image_id, name, is_new=False)
        return image_id

    async def _pull_and_clean_up(self, user: str, name: str) -> str:
        """Pull an image. If that is cancelled, delete its downloads and its incomplete layer."""
        _store, parent = await self._podman.find_pull_directories()
        downloads = await asyncio.to_thread(tempfile.mkdtemp, prefix="trimast-pull-", dir=parent)
        try:
            credentials = self._find_credentials(user)
            return await self._podman.pull(name, credentials, downloads=Path(downloads))
        except asyncio.CancelledError:
            with suppress(PodmanFailed):
                await self._podman.find_pull_directories()  # This deletes incomplete layers.
            raise
        finally:
            await asyncio.to_thread(shutil.rmtree, downloads, ignore_errors=True)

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
