"""Uploads the files of a job to a majority of the masters."""

import json
import time
from collections.abc import Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Final

from trimast.net.coroutine_thread import run_in_thread
from trimast.net.errors import NO_EFFECT, ClusterError, Denied, error_from_response
from trimast.net.master_locator import MasterLocator
from trimast.net.responses import Member, UploadedFile
from trimast.net.short_http import HttpResponse

FILES_PATH: Final = "/v1/files"
CONTENT_BYTES_MAX: Final = 64 * 1024 * 1024
"""The maximum size of one file."""
OTHERS_S: Final = 0.2
"""How long to wait for the other masters once a majority has a file. They fetch it later."""


def store_on_majority(
    locator: MasterLocator, members: Sequence[Member], data: bytes, timeout_s: float
) -> str:
    """Store a file so that it outlives each master, and return its URI for agents.

    Masters delete it an hour after the last job that needs it has finished, or when space is short.

    Args:
        members: The members of the quorum, from `GET /v1/masters`.

    Raises:
        ClusterError: Too few masters have stored the file.
    """
    results: SimpleQueue[str | ClusterError] = SimpleQueue()

    def store(member: Member) -> None:
        try:
            results.put(_store(locator, member, data, timeout_s))
        except ClusterError as error:
            results.put(error)

    for member in members:
        Thread(target=store, args=(member,), daemon=True).start()
    majority = len(members) // 2 + 1
    deadline_s = time.monotonic() + timeout_s
    digests: list[str] = []
    errors: list[ClusterError] = []
    for _ in members:
        wait_s = max(0.0, deadline_s - time.monotonic())
        if len(digests) >= majority:
            wait_s = OTHERS_S
        try:
            result = results.get(timeout=wait_s)
        except Empty:
            errors.append(ClusterError("the upload has not finished within the timeout"))
            break
        if isinstance(result, ClusterError):
            errors.append(result)
        else:
            digests.append(result)
    if len(digests) >= majority:
        return f"trimast:#sha256={digests[0]}"
    reasons = "; ".join(dict.fromkeys(map(str, errors)))
    problem = f"too few masters have stored the files of the job: {reasons}"
    if any(isinstance(error, Denied) for error in errors):
        raise Denied(problem)
    raise ClusterError(f"{problem}; {NO_EFFECT}")


def store_through(locator: MasterLocator, address: str, data: bytes, timeout_s: float) -> str:
    """Like `store_on_majority`, but through one master, such as that behind a load balancer."""
    response = _post(locator, address, f"{FILES_PATH}?replicate=true", data, timeout_s)
    return f"trimast:#sha256={_digest_in(response)}"


def _store(locator: MasterLocator, member: Member, data: bytes, timeout_s: float) -> str:
    """Store a file on one master, and return its SHA-256. Raises ClusterError."""
    response = _post(locator, member["http"], FILES_PATH, data, timeout_s)
    if response.status == 404:
        from trimast.net.compat.grpc_transfers import put_file

        return run_in_thread(put_file(member["grpc"], locator.identity, data, timeout_s), timeout_s)
    return _digest_in(response)


def _post(
    locator: MasterLocator, address: str, target: str, data: bytes, timeout_s: float
) -> HttpResponse:
    try:
        with locator.peer(address).connect(timeout_s) as connection:
            # A master that refuses the file may stop reading it. Its response has the reason.
            with suppress(OSError):
                connection.send("POST", target, data, timeout_s=timeout_s)
            return connection.receive()
    except (OSError, ValueError) as error:
        raise ClusterError(f"{address} cannot be reached ({error})") from error


def _digest_in(response: HttpResponse) -> str:
    if response.status != 200:
        raise error_from_response(response.status, response.body)
    uploaded: UploadedFile = json.loads(response.body)
    return uploaded["sha256"]
