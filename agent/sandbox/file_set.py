"""A set of files that takes 8 bytes for each, however long their paths are."""

from hashlib import blake2b
from typing import Final

from msgspec import Struct, field

from trimast.process.tree_walk import TreeTooLarge

FILES_MAX: Final = 2_000_000
_BUCKETS: Final = 1024
_DIGEST_BYTES: Final = 8


class FileSet(Struct):
    """The digests of strings that identify files. The fields and the hash are a storage format.

    A lookup in a full set is wrong with a probability below 1e-15. A user who constructs a
    collision confuses only their own files.

    Attributes:
        buckets: The concatenated digests, by further bits of the same hash.
    """

    buckets: dict[int, bytearray] = field(default_factory=dict)
    count: int = 0

    def __contains__(self, key: str) -> bool:
        if not self.buckets:
            return False
        number, digest = _hash(key)
        return digest in self.buckets.get(number, b"")

    def add(self, key: str) -> bool:
        """Add a file, and return whether it is new. Raises TreeTooLarge."""
        number, digest = _hash(key)
        bucket = self.buckets.setdefault(number, bytearray())
        if digest in bucket:
            return False
        self._grow(1)
        bucket.extend(digest)
        return True

    def update(self, other: FileSet) -> None:
        """Add the files of another set. Those in both count twice. Raises TreeTooLarge."""
        self._grow(other.count)
        for number, digests in other.buckets.items():
            self.buckets.setdefault(number, bytearray()).extend(digests)

    def _grow(self, count: int) -> None:
        if self.count + count > FILES_MAX:
            raise TreeTooLarge(f"the task exceeds the limit of {FILES_MAX:,} files and directories")
        self.count += count


def _hash(key: str) -> tuple[int, bytes]:
    digest = blake2b(key.encode(errors="surrogatepass"), digest_size=_DIGEST_BYTES + 2).digest()
    return int.from_bytes(digest[_DIGEST_BYTES:]) % _BUCKETS, digest[:_DIGEST_BYTES]
