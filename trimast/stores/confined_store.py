"""Reads a result store on behalf of a user, with the wider rights of an agent or a master."""

import os
import stat

from trimast.process.user_paths import open_beneath
from trimast.stores.errors import StoreError
from trimast.stores.result_store import FILE_SCHEME, DirectoryReader, StoreReader, open_bucket


def open_confined(url: str) -> StoreReader:
    """Return a store in which no link leads out of a user's directory. Raises StoreError."""
    if url.startswith(FILE_SCHEME):
        return ConfinedReader(url.removeprefix(FILE_SCHEME))
    return open_bucket(url)


class ConfinedReader(DirectoryReader):
    """Reads for a user, who must not get files from outside of the owner's directory."""

    def _open(self, key: str) -> int:
        store = os.open(self._root, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            user_directory = os.stat(key.partition("/")[0], dir_fd=store, follow_symlinks=False)
            file = open_beneath(store, key, os.O_RDONLY)
        finally:
            os.close(store)
        info = os.fstat(file)
        is_hard_link = info.st_nlink > 1 and stat.S_ISREG(info.st_mode)
        if is_hard_link and info.st_uid != user_directory.st_uid:
            os.close(file)
            raise StoreError("it is a hard link to the file of another user", is_permanent=True)
        return file
