"""Submits jobs with files, and reads the files back as an agent would."""

import hashlib
import itertools
import os
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Any, Final

import grpc

from tests.consistency.client import Client, Request
from tests.consistency.cluster import Master
from tests.harness.conditions import eventually
from trimast.auth.own_identity import OwnIdentity
from trimast.cli.machines.init import own_name
from trimast.model.command import content_name
from trimast.model.identity import MASTER_HOST
from trimast.protos.trimast.v1 import content_pb2, content_pb2_grpc

_FILE_BYTES: Final = 8_192
_JOBS_KEPT: Final = 30
_PAUSE_S: Final = 1.5
_TIMEOUT_S: Final = 5.0
_READ_WITHIN_S: Final = 40.0


class FileJobs:
    """Waiting jobs with one file each, which stay for many rounds and changes of members."""

    def __init__(self) -> None:
        self._numbers = itertools.count(1)
        self._digests: dict[str, str] = {}
        """The file of each acknowledged job."""
        self._unacknowledged: list[str] = []
        self.acknowledged_count = 0

    def run_client(self, client: Client, stop: threading.Event) -> None:
        self._submit(client)
        while not stop.wait(_PAUSE_S):
            self._submit(client)

    def validate_files(self, masters: Sequence[Master]) -> str | None:
        """Return which files none of these masters serves, or None. They must be a majority."""
        unread = self._digests.copy()

        def has_read_all() -> bool:
            for master in masters:
                for job in _list_readable(master, unread):
                    del unread[job]
                if not unread:
                    return True
            return False

        if eventually(has_read_all, _READ_WITHIN_S, every_s=1.0):
            return None
        names = ", ".join(master.name for master in masters)
        return f"none of {names} serves the files of these acknowledged jobs: {unread}"

    def validate_jobs(self, client: Client) -> str | None:
        """Return which acknowledged jobs no longer wait, or None. Raises Unavailable."""
        listed = {job["name"] for job in client.fetch("/v1/jobs?name=file-*")["items"]}
        if lost := sorted(self._digests.keys() - listed):
            return f"these acknowledged jobs are lost: {', '.join(lost)}"
        return None

    def prune(self, client: Client, random: Random) -> None:
        """Bound the number of jobs. The choice is random, so that some files get old."""
        surplus = random.sample(list(self._digests), max(0, len(self._digests) - _JOBS_KEPT))
        for job in (*surplus, *self._unacknowledged):
            self._digests.pop(job, None)
            client.insist(Request("POST", f"/v1/jobs/{job}/cancel", {}))
            client.insist(Request("POST", f"/v1/jobs/{job}/forget", {}))
        self._unacknowledged.clear()

    def _submit(self, client: Client) -> None:
        data = os.urandom(_FILE_BYTES)
        upload = Request("POST", "/v1/files", data, {"replicate": "true"})
        if client.insist(upload, _TIMEOUT_S).status != 200:
            return
        name = f"file-{next(self._numbers)}"
        digest = hashlib.sha256(data).hexdigest()
        uri = {"value": f"trimast:#sha256={digest}", "output_file": "input"}
        job = {"name": name, "command": ["true"], "uris": [uri]}
        if client.call(Request("POST", "/v1/jobs", job), _TIMEOUT_S).status == 200:
            self._digests[name] = digest
            self.acknowledged_count += 1
        else:
            self._unacknowledged.append(name)


def _list_readable(master: Master, digests: Mapping[str, str]) -> list[str]:
    """Return the jobs whose files this master serves intact."""
    # Users may not read files, so this borrows the certificate of the master.
    credentials = OwnIdentity(master.layout.identity).channel_credentials()
    options = [("grpc.ssl_target_name_override", MASTER_HOST), ("grpc.enable_http_proxy", 0)]
    readable = []
    with grpc.secure_channel(master.addresses["grpc"], credentials, options) as channel:
        # The generated types describe only asynchronous channels.
        stub: Any = content_pb2_grpc.ContentStub(channel)  # type: ignore[arg-type]
        for job, digest in digests.items():
            request = content_pb2.GetContentRequest(name=content_name(digest, own_name()))
            with suppress(grpc.RpcError):
                data = b"".join(chunk.data for chunk in stub.Get(request, timeout=_TIMEOUT_S))
                if hashlib.sha256(data).hexdigest() == digest:
                    readable.append(job)
    return readable
