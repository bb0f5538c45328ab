"""Reads result stores, and writes to buckets. agent/results/directory.py writes to directories.

The files of an attempt are below its prefix, and their manifest is beside it. The manifest is
written last, so an attempt without one is incomplete.
"""

import hashlib
import json
import os
import re
import stat
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta
from functools import lru_cache
from itertools import chain
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from obstore.store import ClientConfig, RetryConfig

FILE_SCHEME: Final = "file://"
MANIFEST_SUFFIX: Final = ".manifest.json"
MANIFEST_BYTES_MAX: Final = 64 * 1024 * 1024
CHUNK_BYTES: Final = 1024 * 1024
_PART_BYTES: Final = 5 * 1024 * 1024
_PARTS_MAX: Final = 9_000
_CLIENT: "Final[ClientConfig]" = {
    "connect_timeout": timedelta(seconds=5),
    "read_timeout": timedelta(seconds=30),
    "timeout": timedelta(days=1),
}
_RETRIES: "Final[RetryConfig]" = {
    "max_retries": 10,
    "retry_timeout": timedelta(seconds=10),
    "backoff": {
        "init_backoff": timedelta(milliseconds=25),
        "max_backoff": timedelta(milliseconds=500),
        "base": 2,
    },
}
_CREDENTIALS: Final = {"s3": "AWS_", "gs": "GOOGLE_", "az": "AZURE_"}


class StoreError(Exception):
    """A store cannot be used. The message gives the reason and the remedy.

    Attributes:
        is_permanent: Whether waiting is unlikely to help.
    """

    def __init__(self, message: str, *, is_permanent: bool = False) -> None:
        super().__init__(message)
        self.is_permanent = is_permanent


class ObjectLost(StoreError):
    """The store works, but an object is missing or does not match its manifest."""


class NotStored(StoreError):
    """An attempt is complete in the store, but has no such file or directory."""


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
    """All results of an attempt, and the patterns that have selected them, if any."""

    files: Sequence[StoredFile]
    outputs: Sequence[str]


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


def encode_manifest(prefix: str, manifest: Manifest) -> bytes:
    files = [
        {name: getattr(file, name) for name in StoredFile.__slots__} for file in manifest.files
    ]
    fields = {"version": 1, "prefix": prefix, "outputs": manifest.outputs, "files": files}
    return json.dumps({**fields, "sha256": _digest_of(fields)}).encode() + b"\n"


def _digest_of(fields: object) -> str:
    return hashlib.sha256(json.dumps(fields, sort_keys=True).encode()).hexdigest()


def read_manifest(store: StoreReader, prefix: str) -> Manifest:
    """Return the manifest of an attempt. Raises StoreError."""
    data = bytearray()
    for chunk in store.read(prefix + MANIFEST_SUFFIX):
        data += chunk
        if len(data) > MANIFEST_BYTES_MAX:
            break
    try:
        manifest = json.loads(data)
        files = [StoredFile(**entry) for entry in manifest["files"]]
        is_intact = manifest.pop("sha256") == _digest_of(manifest)
        if is_intact and manifest["prefix"] == prefix and all(map(_is_valid, files)):
            return Manifest(files, [*map(str, manifest["outputs"])])
    except (ValueError, TypeError, KeyError, RecursionError):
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


def open_store(url: str) -> StoreReader:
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
        except (FileNotFoundError, NotADirectoryError):
            if os.path.isdir(self._root):
                raise ObjectLost(f"{_name_of(key)} is missing") from None
            message = "its directory does not exist on this machine; mount it"
            raise StoreError(message, is_permanent=True) from None
        except PermissionError:
            user_directory = f"{self._root}/{key.partition('/')[0]}"
            message = f"permission denied; ask an operator for access to {user_directory}"
            raise StoreError(message, is_permanent=True) from None
        except OSError as error:
            raise StoreError(str(error.strerror).lower()) from None

    def _open(self, key: str) -> int:
        return os.open(f"{self._root}/{key}", os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)


@lru_cache(64)
def open_bucket(url: str) -> "Bucket":
    """Return a bucket, which keeps its connections for later calls. Raises StoreError."""
    return Bucket(url)


class Bucket:
    """A store in S3, GCS or Azure. The endpoint and credentials come from the environment."""

    def __init__(self, url: str) -> None:
        self._scheme, _, rest = url.partition("://")
        name, _, path = rest.partition("/")
        self._path = f"{path}/" if path else ""
        try:
            from obstore.store import from_url
        except ImportError:
            raise StoreError(
                f"{self._scheme}:// needs the package obstore; run: pip install 'trimast[results]'",
                is_permanent=True,
            ) from None
        options = _CLIENT.copy()
        endpoints = (value for key, value in os.environ.items() if self._is_endpoint(key))
        if any(endpoint.startswith("http://") for endpoint in endpoints):
            options["allow_http"] = True
            if os.environ.get("http_proxy") or os.environ.get("HTTP_PROXY"):
                # Some proxies serve one request per connection, so a second one would time out.
                options["pool_max_idle_per_host"] = "0"
        with self._translate_errors(""):
            self._store = from_url(
                f"{self._scheme}://{name}", client_options=options, retry_config=_RETRIES
            )

    def read(self, key: str) -> Iterator[bytes]:
        with self._translate_errors(key):
            yield from map(bytes, self._store.get(self._name(key)).stream(CHUNK_BYTES))

    def write(self, key: str, size: int, chunks: Iterable[bytes]) -> None:
        """Create or replace an object, with a few parts in memory at a time. Raises StoreError."""
        data = b"".join(chunks) if size <= _PART_BYTES else chain(chunks)
        part_bytes = max(_PART_BYTES, size // _PARTS_MAX)
        with self._translate_errors(key):
            self._store.put(self._name(key), data, chunk_size=part_bytes, max_concurrency=2)

    def list_keys(self) -> list[str]:
        """Return the objects directly below the path of the store. Raises StoreError."""
        with self._translate_errors(""):
            listing = self._store.list_with_delimiter(self._path.rstrip("/") or None)
        return [entry["path"].rpartition("/")[2] for entry in listing["objects"]]

    def delete(self, key: str) -> None:
        """Delete an object. Raises StoreError."""
        with self._translate_errors(key):
            self._store.delete(self._name(key))

    def _name(self, key: str) -> str:
        """Return the name of an object, which cannot have all characters of a file name."""
        escaped = re.sub("[%\x00-\x1f\x7f\ud800-\udfff]", lambda c: f"%{ord(c[0]) % 256:02X}", key)
        return self._path + escaped

    def _is_endpoint(self, variable: str) -> bool:
        return variable.startswith(_CREDENTIALS[self._scheme]) and "ENDPOINT" in variable

    @contextmanager
    def _translate_errors(self, key: str) -> Iterator[None]:
        from obstore import exceptions

        try:
            yield
        except (exceptions.BaseError, OSError, ValueError) as error:
            text = str(error).partition("\n\nDebug source")[0]
            reason = _summarize(text)
            variables = f"the {_CREDENTIALS[self._scheme]}* variables"
            if re.search("NoSuchBucket|ContainerNotFound", text):
                message = "the bucket does not exist; create it"
                raise StoreError(message, is_permanent=True) from None
            if isinstance(error, FileNotFoundError | exceptions.NotFoundError):
                raise ObjectLost(f"{_name_of(key)} is missing") from None
            denials = exceptions.PermissionDeniedError | exceptions.UnauthenticatedError
            if isinstance(error, denials):
                message = f"access is denied ({reason}); check the credentials in {variables}, and"
                raise StoreError(f"{message} their permissions", is_permanent=True) from None
            if re.search("169.254.169.254|metadata.google.internal", text):
                message = f"there are no credentials; set {variables}"
                raise StoreError(message, is_permanent=True) from None
            raise StoreError(f"{reason}; check the store, and {variables}") from None


def _summarize(text: str) -> str:
    """Return the cause in an error of obstore, without the parts that differ between requests."""
    status = re.search(r"status code: (\d{3}[\w ]*)", text)
    code = re.search("<Code>(\\w{1,60})</Code>", text)
    if status or code:
        return ", ".join(found[1].strip() for found in (status, code) if found)
    return " ".join(text.rpartition(" - ")[2].split())[:200]


def _name_of(key: str) -> str:
    """Return the name of an object for messages, which are the same for all instances."""
    if key.endswith(MANIFEST_SUFFIX):
        return "its manifest"
    return key.split("/", 4)[-1]
