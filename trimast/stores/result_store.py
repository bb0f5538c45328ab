"""Reads result stores, and writes to buckets. agent/results/directory.py writes to directories.

The files of an attempt are below its prefix, and their manifest is beside it. The manifest is
written last, so an attempt without one is incomplete.
"""

import hashlib
import json
import os
import re
import stat
import threading
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta
from functools import lru_cache
from itertools import chain
from typing import IO, TYPE_CHECKING, Any, Final, Protocol
from urllib.parse import unquote

from trimast.stores.bucket_errors import (
    is_library_error,
    translate_request_error,
    translate_settings_error,
)
from trimast.stores.bucket_settings import BucketSettings, load_settings, use_credentials
from trimast.stores.errors import (
    PERMANENT_ERRNOS,
    InvalidSettings,
    Missing,
    NotStored,
    ObjectLost,
    StoreError,
)

if TYPE_CHECKING:
    from obstore.store import ObjectStore, RetryConfig

FILE_SCHEME: Final = "file://"
MANIFEST_SUFFIX: Final = ".manifest.json"
MANIFEST_BYTES_MAX: Final = 64 * 1024 * 1024
_TAIL_BYTES_MAX: Final = 20 * 1024 * 1024
"""The limit of the last entry of a manifest together with its directories."""
_PARSED_BYTES_MAX: Final = 128 * 1024
"""The largest manifest that `stream_manifest` parses at once."""
_ENTRY_START: Final = b'{"path": '
"""No string in a manifest can contain this, since its quotes would be escaped."""
CHUNK_BYTES: Final = 1024 * 1024
_BLOCK_BYTES: Final = 64 * 1024
_PART_BYTES: Final = 5 * 1024 * 1024
_PARTS_MAX: Final = 9_000
_RETRIES: Final[RetryConfig] = {
    "max_retries": 10,
    "retry_timeout": timedelta(seconds=10),
    "backoff": {
        "init_backoff": timedelta(milliseconds=25),
        "max_backoff": timedelta(milliseconds=500),
        "base": 2,
    },
}


@dataclass(frozen=True, slots=True)
class StoredFile:
    """An entry of a manifest. Links and an empty stdout or stderr have no object.

    Attributes:
        path: Relative to the sandbox, and to the prefix of the attempt.
        dropped: How many bytes of a long stdout or stderr the agent had deleted.
        link: The target of a symbolic link, or "" for a regular file.
    """

    path: str
    size: int = 0
    sha256: str = ""
    mode: int = 0o644
    dropped: int = 0
    link: str = ""


@dataclass(frozen=True, slots=True)
class Manifest:
    """All results of an attempt, and the patterns that have selected them, if any.

    Attributes:
        is_result_file_checked: Whether an unchanged result.json was left out even if `outputs`
            matches it. Otherwise it may have been stored.
        directories: Those that are empty, or have an unusual mode. Their modes have `S_IFDIR`.
    """

    files: Sequence[StoredFile]
    outputs: Sequence[str]
    is_result_file_checked: bool = False
    directories: Sequence[StoredFile] = ()


class StoreReader(Protocol):
    def read(self, key: str) -> Iterator[bytes]:
        """Yield the contents of an object. Raises StoreError."""


def find_file(manifest: Manifest, path: str) -> StoredFile:
    """Return the regular file at a path. Raises NotStored."""
    wanted = "/".join(_split(path))
    file = next((stored for stored in manifest.files if stored.path == wanted), None)
    if file is None:
        raise _not_stored(manifest, f"file {path}")
    if file.link:
        raise NotStored(f"{path} is a symbolic link; name the file that it points to")
    return file


def list_stored(manifest: Manifest, path: str) -> dict[str, StoredFile | None]:
    """Return the entries of a directory by name, with None for directories. Raises NotStored."""
    prefix = "".join(f"{part}/" for part in _split(path))
    entries = dict[str, StoredFile | None]()
    for file in manifest.files:
        if file.path.startswith(prefix):
            name, slash, _ = file.path.removeprefix(prefix).partition("/")
            entries[name] = None if slash else file
    if prefix and not entries:
        raise _not_stored(manifest, f"directory {path}")
    return dict(sorted(entries.items()))


def _split(path: str) -> list[str]:
    return [part for part in path.split("/") if part not in ("", ".")]


def _not_stored(manifest: Manifest, what: str) -> NotStored:
    remedy = ""
    if manifest.outputs:
        remedy = "; only the files that --outputs names are stored"
    return NotStored(f"the attempt has no {what:.300}{remedy}", is_permanent=True)


class ManifestBuilder:
    """Encodes a manifest as JSON. `stream_manifest` depends on its spacing and order of keys.

    The entries are kept compressed, in about 50 bytes each. A temporary file would take less
    memory, but results must also be able to leave a full disk.

    Attributes:
        file_bytes: The total size of the files that were added.
    """

    def __init__(self, prefix: str, outputs: Sequence[str]) -> None:
        self.file_bytes = 0
        self._fields = {"version": 1, "prefix": prefix, "outputs": outputs}
        self._digest = _ManifestDigest()
        self._separator = b""
        self._directories: dict[str, int] = {}
        self._blocks: list[bytes] = []
        self._bytes_in_blocks = 0
        head = json.dumps(self._fields).removesuffix("}")
        self._pending = bytearray(f'{head}, "files": ['.encode())

    def add(self, file: StoredFile) -> None:
        entry = {name: getattr(file, name) for name in StoredFile.__slots__}
        self.file_bytes += file.size
        self._digest.add(entry)
        self._pending += self._separator + json.dumps(entry).encode()
        self._separator = b", "
        if len(self._pending) >= _BLOCK_BYTES:
            self._blocks.append(zlib.compress(self._pending))
            self._bytes_in_blocks += len(self._pending)
            self._pending.clear()

    def add_directory(self, path: str, mode: int) -> None:
        self._directories[path] = mode

    def encode(self, *, is_result_file_checked: bool = False) -> tuple[int, Iterator[bytes]]:
        """Return the size of the manifest in bytes, and its chunks. A retry may call this again."""
        last_fields: dict[str, object] = {}
        if is_result_file_checked:
            last_fields["is_result_file_checked"] = True
        if self._directories:
            last_fields["directories"] = list(self._directories.items())
        last_fields["sha256"] = self._digest.finish({**self._fields, **last_fields})
        end = json.dumps(last_fields).removeprefix("{")
        tail = bytes(self._pending) + f"], {end}\n".encode()
        chunks = chain(map(zlib.decompress, self._blocks), [tail])
        return self._bytes_in_blocks + len(tail), chunks


def _digest_of(fields: object) -> str:
    return hashlib.sha256(json.dumps(fields, sort_keys=True).encode()).hexdigest()


class _ManifestDigest:
    """Computes `_digest_of` a manifest one file at a time. The key `files` sorts first."""

    def __init__(self) -> None:
        self._hash = hashlib.sha256(b'{"files": [')
        self._separator = b""

    def add(self, entry: object) -> None:
        self._hash.update(self._separator + json.dumps(entry, sort_keys=True).encode())
        self._separator = b", "

    def finish(self, other_fields: object) -> str:
        rest = json.dumps(other_fields, sort_keys=True).removeprefix("{")
        whole = self._hash.copy()
        whole.update(f"], {rest}".encode())
        return whole.hexdigest()


def read_manifest(store: StoreReader, prefix: str, bytes_max: int = MANIFEST_BYTES_MAX) -> Manifest:
    """Return the manifest of an attempt. Raises StoreError, also if it exceeds `bytes_max`."""
    return _decode_manifest(b"".join(_download_manifest(store, prefix, bytes_max)), prefix)


def _download_manifest(store: StoreReader, prefix: str, bytes_max: int) -> Iterator[bytes]:
    size_bytes = 0
    for chunk in store.read(prefix + MANIFEST_SUFFIX):
        size_bytes += len(chunk)
        if size_bytes > bytes_max:
            message = f"the list of the attempt's files exceeds the limit of {bytes_max} bytes"
            raise StoreError(message, is_permanent=True)
        yield chunk


def stream_manifest(
    store: StoreReader, prefix: str, scratch: os.PathLike[str]
) -> Iterator[StoredFile]:
    """Verify the manifest of an attempt, and then yield its entries, in bounded memory.

    Args:
        scratch: A directory for an unnamed copy of a large manifest.

    Raises StoreError, OSError.
    """
    from tempfile import SpooledTemporaryFile  # Short commands must not pay for this import.

    with SpooledTemporaryFile(_PARSED_BYTES_MAX, dir=os.fspath(scratch)) as copy:
        for chunk in _download_manifest(store, prefix, MANIFEST_BYTES_MAX):
            copy.write(chunk)
        if copy.tell() <= _PARSED_BYTES_MAX:
            copy.seek(0)
            manifest = _decode_manifest(copy.read(), prefix)
            yield from (*manifest.files, *manifest.directories)
            return
        try:
            for _ in _decode_entries(copy, prefix):
                pass  # The digest is at the end.
        except ValueError, TypeError, KeyError, RecursionError:
            raise ObjectLost("its manifest is corrupt") from None
        yield from _decode_entries(copy, prefix)


def _decode_entries(manifest: IO[bytes], prefix: str) -> Iterator[StoredFile]:
    """Yield the files of a manifest. Raises ValueError and the like if it is corrupt."""
    digest = _ManifestDigest()
    decoder = json.JSONDecoder()
    pieces = _split_at_entries(manifest)
    head = next(pieces).decode()
    tail = ""
    for piece in pieces:
        text = (_ENTRY_START + piece).decode()
        entry, end = decoder.raw_decode(text)
        tail = text[end:]
        digest.add(entry)
        file = StoredFile(**entry)
        if not _is_valid(file):
            raise ValueError("an entry is invalid")
        yield file
    fields = dict(json.loads(head + tail))
    unread_files = fields.pop("files")
    recorded_digest = fields.pop("sha256")
    if unread_files or recorded_digest != digest.finish(fields) or fields["prefix"] != prefix:
        raise ValueError("the digest or the prefix is wrong")
    yield from _decode_directories(fields)


def _decode_directories(fields: Mapping[str, Any]) -> list[StoredFile]:
    """Return the directories of a manifest. Raises ValueError and the like if it is corrupt."""
    pairs = fields.get("directories", ())
    directories = [StoredFile(path, mode=stat.S_IFDIR | mode) for path, mode in pairs]
    if not all(map(_is_valid, directories)):
        raise ValueError("a directory is invalid")
    return directories


def _split_at_entries(manifest: IO[bytes]) -> Iterator[bytes]:
    manifest.seek(0)
    rest = b""
    while chunk := manifest.read(_PARSED_BYTES_MAX):
        *pieces, rest = (rest + chunk).split(_ENTRY_START)
        yield from pieces
        if len(rest) > _TAIL_BYTES_MAX:
            raise ValueError("an entry is too long")
    yield rest


def _decode_manifest(data: bytes, prefix: str) -> Manifest:
    try:
        manifest = json.loads(data)
        files = [StoredFile(**entry) for entry in manifest["files"]]
        is_intact = manifest.pop("sha256") == _digest_of(manifest)
        if is_intact and manifest["prefix"] == prefix and all(map(_is_valid, files)):
            is_checked = manifest.get("is_result_file_checked") is True
            return Manifest(
                files, [*map(str, manifest["outputs"])], is_checked, _decode_directories(manifest)
            )
    except ValueError, TypeError, KeyError, RecursionError:
        pass
    raise ObjectLost("its manifest is corrupt")


def _is_valid(file: StoredFile) -> bool:
    numbers = (file.size, file.mode, file.dropped)
    texts = (file.path, file.sha256, file.link)
    if {*map(type, numbers)} != {int} or {*map(type, texts)} != {str}:
        return False
    return "\0" not in file.path + file.link and not {"", ".", ".."} & {*file.path.split("/")}


def read_verified(store: StoreReader, prefix: str, file: StoredFile) -> Iterator[bytes]:
    """Yield the contents of a file. The last chunk comes only if all of them are right.

    Raises:
        StoreError: The contents that were yielded must be discarded.
    """
    if not file.size:
        return
    digest = hashlib.sha256()
    size = 0
    held = b""
    for chunk in store.read(f"{prefix}/{file.path}"):
        size += len(chunk)
        if size > file.size:
            break
        if held:
            yield held
        digest.update(held := chunk)
    if size != file.size or digest.hexdigest() != file.sha256:
        raise ObjectLost(f"{file.path} does not match its checksum")
    yield held


def open_store(url: str) -> DirectoryReader | Bucket:
    """Return a store for reading with the rights of this process. Raises StoreError."""
    if url.startswith(FILE_SCHEME):
        return DirectoryReader(url.removeprefix(FILE_SCHEME))
    return open_bucket(url)


class DirectoryReader:
    """A store on a file system."""

    def __init__(self, root: str) -> None:
        self._root = root

    def read(self, key: str) -> Iterator[bytes]:
        try:
            file = self._open(key)
            try:
                if not stat.S_ISREG(os.fstat(file).st_mode):
                    raise ObjectLost(f"{_name_of(key)} is not a regular file")
                while chunk := os.read(file, CHUNK_BYTES):
                    yield chunk
            finally:
                os.close(file)
        except FileNotFoundError, NotADirectoryError:
            if os.path.isdir(self._root):
                raise ObjectLost(f"{_name_of(key)} is missing") from None
            raise Missing("its directory does not exist on this machine; mount it") from None
        except PermissionError:
            user_directory = f"{self._root}/{key.partition('/')[0]}"
            message = f"permission denied; ask an operator for access to {user_directory}"
            raise StoreError(message, is_permanent=True) from None
        except OSError as error:
            is_permanent = error.errno in PERMANENT_ERRNOS
            raise StoreError(str(error.strerror).lower(), is_permanent=is_permanent) from None

    def list_names(self, key: str) -> list[str]:
        """Return the entries of a directory, or [] if there is none. Raises StoreError."""
        try:
            return os.listdir(f"{self._root}/{key}")
        except OSError as error:
            is_missing = isinstance(error, FileNotFoundError | NotADirectoryError)
            if is_missing and os.path.isdir(self._root):
                return []
            is_permanent = error.errno in PERMANENT_ERRNOS
            raise StoreError(str(error.strerror).lower(), is_permanent=is_permanent) from None

    def _open(self, key: str) -> int:
        return os.open(f"{self._root}/{key}", os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)


@lru_cache(64)
def open_bucket(url: str) -> Bucket:
    """Return a bucket, which keeps its connections for later calls."""
    return Bucket(url)


class Bucket:
    """A store in S3, GCS or Azure, with the settings of this process. Threads may share it.

    Args:
        credentials: Options of obstore that override those settings.
    """

    def __init__(self, url: str, credentials: Mapping[str, str] | None = None) -> None:
        self._credentials = credentials
        self._scheme, _, rest = url.partition("://")
        self._bucket, _, path = rest.partition("/")
        self._path = f"{path}/" if path else ""
        self._lock = threading.Lock()
        self._settings = BucketSettings("the settings of the store")
        self._client: ObjectStore | None = None

    def read(self, key: str) -> Iterator[bytes]:
        with self._translate_errors(key):
            try:
                response = self._store.get(self._name(key))
            except FileNotFoundError:
                former_name = self._plain_name(key)
                may_lead_outside = ".." in former_name.replace("\\", "/").split("/")
                if former_name == self._name(key) or may_lead_outside:
                    raise
                response = self._store.get(former_name)
            yield from map(bytes, response.stream(CHUNK_BYTES))

    def write(self, key: str, size: int, chunks: Iterable[bytes]) -> None:
        """Create or replace an object, with a few parts in memory at a time. Raises StoreError."""
        data = b"".join(chunks) if size <= _PART_BYTES else chain(chunks)
        part_bytes = max(_PART_BYTES, size // _PARTS_MAX)
        with self._translate_errors(""):
            self._store.put(self._name(key), data, chunk_size=part_bytes, max_concurrency=2)

    def list_keys(self) -> list[str]:
        """Return the objects directly below the path of the store. Raises StoreError."""
        with self._translate_errors(""):
            listing = self._store.list_with_delimiter(self._name("").rstrip("/") or None)
        return [_decode_name(entry["path"]) for entry in listing["objects"]]

    def list_names(self, key: str) -> list[str]:
        """Return the objects and directories directly below a key. Raises StoreError."""
        with self._translate_errors(""):
            listing = self._store.list_with_delimiter(self._name(key).rstrip("/") or None)
        paths = [*listing["common_prefixes"], *(entry["path"] for entry in listing["objects"])]
        return [_decode_name(path) for path in paths]

    def delete(self, key: str) -> None:
        """Delete an object. Raises StoreError."""
        with self._translate_errors(key):
            self._store.delete(self._name(key))

    def _name(self, key: str) -> str:
        """Return the name of an object, which no server confuses with that of another key."""
        # Azure and SeaweedFS take a backslash for a slash, and Azure ignores a final dot.
        name = self._plain_name(key).replace("\\", "%5C")
        if self._scheme == "az":
            name = f"{name}/".replace("./", "%2E/").removesuffix("/")
        return name

    def _plain_name(self, key: str) -> str:
        """Return the name that escapes only what no object name has. Stored results may use it."""
        escaped = re.sub("[%\x00-\x1f\x7f\ud800-\udfff]", lambda c: f"%{ord(c[0]) % 256:02X}", key)
        return self._path + escaped

    @property
    def _store(self) -> ObjectStore:
        """The client, with current settings and credentials. Raises StoreError."""
        with self._lock:
            if self._client is None or self._settings.is_outdated():
                self._client = self._create_client()
            client = self._client
            credential_provider = self._settings.credential_provider
        if credential_provider is not None:
            credential_provider()  # Inside of obstore, its error would lose its classification.
        return client

    def _create_client(self) -> ObjectStore:
        try:
            from obstore.store import from_url

            settings = load_settings(self._scheme)
        except ImportError as error:
            remedy = "run: pip install 'trimast[results]'"
            raise InvalidSettings(f"{self._scheme}:// needs {error.name}; {remedy}") from None
        if self._credentials:
            use_credentials(settings, self._credentials)
        arguments: dict[str, Any] = {
            "config": settings.config,
            "client_options": settings.client_options,
            "credential_provider": settings.credential_provider,
            "retry_config": _RETRIES,
        }
        try:
            client: ObjectStore = from_url(f"{self._scheme}://{self._bucket}", **arguments)
        except BaseException as error:
            if not is_library_error(error):
                raise
            raise translate_settings_error(error, settings.origin) from None
        self._settings = settings
        return client

    @contextmanager
    def _translate_errors(self, key: str) -> Iterator[None]:
        """Raise StoreError for a failed request. `key` is an object that should exist, or ""."""
        try:
            yield
        except BaseException as error:
            if not is_library_error(error):
                raise
            raise translate_request_error(error, self._settings.origin, _name_of(key)) from None


def _decode_name(path: str) -> str:
    """Return the last part of a listed path, without the escapes of `Bucket._name`."""
    return unquote(path.rpartition("/")[2], errors="surrogateescape")


def _name_of(key: str) -> str:
    """Return the name of an object for messages, which are the same for all instances."""
    if key.endswith(MANIFEST_SUFFIX):
        return "its manifest"
    return key.split("/", 4)[-1]
