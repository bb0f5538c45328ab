"""Uploads the files of a job to a majority of the masters, except those that they have."""

import json
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from threading import Event, Thread
from typing import Final, NamedTuple

from trimast.net.client.master_locator import MasterLocator
from trimast.net.client.responses import MissingFiles, UploadedFile
from trimast.net.client.short_http import HttpResponse, ShortConnection
from trimast.net.errors import NO_EFFECT, ClusterError, Denied, InvalidRequest, error_from_response

FILES_PATH: Final = "/v1/files"
MISSING_PATH: Final = "/v1/files/missing"
CHUNK_BYTES: Final = 256 * 1024
OTHERS_S: Final = 0.2
OTHERS_SHARE: Final = 0.1
"""Once a majority has the files, the other masters get `OTHERS_S` and this share of the time so
far. After that, they fetch the files from their peers.
"""
RENEW_AFTER_S: Final = 20.0
"""Masters protect a file without a job for a minute, so a slower upload is confirmed at its end."""
ROUNDS_MAX: Final = 4
COPY_BYTES_PER_S: Final = 4 * 1024 * 1024
"""The lowest rate that is expected of a master that passes a file on."""
POLL_S: Final = 0.1


class ContentChanged(Exception):
    """The content of an upload is no longer that from which its digest was computed."""


class Upload(NamedTuple):
    """A file for the masters.

    Attributes:
        read: Returns its chunks, once for each master that lacks it. They raise ContentChanged.
    """

    sha256: str
    size: int
    read: Callable[[], Iterable[bytes]]

    @classmethod
    def from_bytes(cls, data: bytes) -> Upload:
        import hashlib  # Most commands upload nothing.

        def read() -> Iterator[bytes]:
            for begin in range(0, len(data), CHUNK_BYTES):
                yield data[begin : begin + CHUNK_BYTES]

        return cls(hashlib.sha256(data).hexdigest(), len(data), read)

    @property
    def uri(self) -> str:
        return f"trimast:#sha256={self.sha256}"


class Destination(NamedTuple):
    """The HTTP address of a master.

    Attributes:
        replicates: It stands for a majority, to which it passes files on, as behind a balancer.
    """

    http: str
    replicates: bool = False


def store_on_majority(
    locator: MasterLocator,
    find_masters: Callable[[], Sequence[Destination]],
    uploads: Sequence[Upload],
    *,
    stall_s: float,
    deadline_s: float,
    on_progress: Callable[[int], None],
) -> None:
    """Store files so that they outlive each master.

    Masters delete one an hour after the last job that needs it has finished, or for lack of space.

    Args:
        find_masters: Returns the current masters, which may change during a slow upload.
        stall_s: How long a master may make no progress.
        deadline_s: The monotonic time at which to give up; it may be infinite.
        on_progress: Receives the number of bytes that a majority has, in the caller's thread.

    Raises:
        ClusterError: Too few masters have stored a file.
        ContentChanged: A file does not have its digest.
    """
    for _ in range(ROUNDS_MAX):
        transfers = [_Transfer(locator, master, uploads, stall_s) for master in find_masters()]
        began_s = time.monotonic()
        _run_transfers(transfers, uploads, deadline_s, on_progress)
        if not _is_on_majority(uploads, transfers):
            raise _explain_failure(transfers)
        is_slow = time.monotonic() - began_s > RENEW_AFTER_S
        if not (is_slow and any(transfer.has_added for transfer in transfers)):
            return
    raise ClusterError(
        "the masters are so short of space that they evict files of the job before the others "
        f"arrive; send fewer files, or wait for other jobs to finish; {NO_EFFECT}"
    )


class _Transfer:
    """Sends one master the files that it lacks. Another thread watches the attributes.

    Attributes:
        stored: The digests of the files that the master has confirmed.
        done_bytes: The size of those files, and what was sent of the next one.
        has_added: Whether the master has reported a file as missing, and then received it.
    """

    def __init__(
        self, locator: MasterLocator, master: Destination, uploads: Sequence[Upload], stall_s: float
    ) -> None:
        self.stored: Final[set[str]] = set()
        self.done_bytes = 0
        self.has_added = False
        self.error: Exception | None = None
        self.is_running = True
        self.is_cancelled = False
        self._locator = locator
        self._master = master
        self._uploads = uploads
        self._stall_s = stall_s
        self._connection: ShortConnection | None = None

    def run(self, finished: Event) -> None:
        try:
            self._send_missing()
        except ClusterError as error:
            self.error = error
        except (OSError, ValueError) as error:
            self.error = ClusterError(f"{self._master.http} cannot be reached ({error})")
        except Exception as error:  # The caller's thread raises it.
            self.error = error
        finally:
            self._disconnect()
            self.is_running = False
            finished.set()

    def _send_missing(self) -> None:
        missing = [upload.sha256 for upload in self._uploads]
        query = json.dumps({"sha256": missing}).encode()
        response = self._post(MISSING_PATH, [query], len(query))
        report: MissingFiles = json.loads(_body_of(response))
        missing = report["missing"]
        for upload in self._uploads:
            if upload.sha256 not in missing:
                self.stored.add(upload.sha256)
                self.done_bytes += upload.size
        for upload in self._uploads:
            if upload.sha256 not in self.stored:
                if self._send(upload) != upload.sha256:
                    raise ContentChanged
                self.has_added = True
                self.stored.add(upload.sha256)

    def _send(self, upload: Upload) -> str:
        """Send a file, and return the digest of what has arrived."""
        response = self._post(FILES_PATH, self._read(upload), upload.size)
        uploaded: UploadedFile = json.loads(_body_of(response))
        return uploaded["sha256"]

    def _read(self, upload: Upload) -> Iterator[bytes]:
        left = upload.size
        for chunk in upload.read():
            if self.is_cancelled:
                raise ClusterError(f"the upload to {self._master.http} has not finished in time")
            left -= len(chunk)
            if left < 0:
                break
            yield chunk
            self.done_bytes += len(chunk)
        if left:
            raise ContentChanged

    def _post(self, target: str, chunks: Iterable[bytes], size: int) -> HttpResponse:
        patience_s = self._stall_s
        if self._master.replicates:
            target += "?replicate=true"
            patience_s += size / COPY_BYTES_PER_S
        if self._connection is None:
            self._connection = self._locator.peer(self._master.http).connect(self._stall_s)
        # A master that refuses the file may stop reading it. Its response has the reason.
        with suppress(ConnectionError):
            self._connection.post_chunks(target, chunks, size, timeout_s=self._stall_s)
        self._connection.set_timeout(patience_s)
        response = self._connection.receive()
        if self._connection.is_closed():
            self._disconnect()
        return response

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None


def _run_transfers(
    transfers: Sequence[_Transfer],
    uploads: Sequence[Upload],
    deadline_s: float,
    on_progress: Callable[[int], None],
) -> None:
    """Run the transfers until shortly after their outcome is certain."""
    began_s = time.monotonic()
    finished = Event()
    try:
        for transfer in transfers:
            Thread(target=transfer.run, args=(finished,), daemon=True).start()
        while any(transfer.is_running for transfer in transfers):
            now_s = time.monotonic()
            if now_s >= deadline_s:
                return
            may_succeed = _is_on_majority(uploads, transfers, counts_running=True)
            if not may_succeed or _is_on_majority(uploads, transfers):
                deadline_s = min(deadline_s, now_s + OTHERS_S + OTHERS_SHARE * (now_s - began_s))
            finished.wait(min(POLL_S, deadline_s - now_s))
            finished.clear()
            done = sorted((transfer.done_bytes for transfer in transfers), reverse=True)
            on_progress(done[len(transfers) // 2])
    finally:
        for transfer in transfers:
            transfer.is_cancelled = True


def _is_on_majority(
    uploads: Sequence[Upload], transfers: Sequence[_Transfer], *, counts_running: bool = False
) -> bool:
    """Return whether each file is on a majority, which need not be the same for all of them."""

    def has(transfer: _Transfer, upload: Upload) -> bool:
        return (counts_running and transfer.is_running) or upload.sha256 in transfer.stored

    copies = (sum(has(transfer, upload) for transfer in transfers) for upload in uploads)
    return all(count > len(transfers) // 2 for count in copies)


def _explain_failure(transfers: Sequence[_Transfer]) -> Exception:
    errors = [transfer.error for transfer in transfers if transfer.error is not None]
    for error in errors:
        if not isinstance(error, ClusterError):
            return error
    reasons = dict.fromkeys(map(str, errors))
    if len(transfers) - len(errors) > len(transfers) // 2:
        reasons["the upload has not finished within the timeout"] = None
    problem = f"too few masters have stored the files of the job: {'; '.join(reasons)}"
    if any(isinstance(error, Denied) for error in errors):
        return Denied(problem)
    if errors and all(isinstance(error, InvalidRequest) for error in errors):
        return InvalidRequest(f"{problem}; {NO_EFFECT}")
    return ClusterError(f"{problem}; {NO_EFFECT}")


def _body_of(response: HttpResponse) -> bytes:
    if response.status != 200:
        raise error_from_response(response.status, response.body)
    return response.body
