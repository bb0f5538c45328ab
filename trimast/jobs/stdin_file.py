"""Sends the file on the stdin of this process as the input of a job.

Nothing here moves the offset of the file, which a `while read` loop of the shell shares.
"""

import os
import stat
from collections.abc import Iterator
from typing import Final
lazy from hashlib import sha256

from trimast.jobs.description import BadDescription
from trimast.jobs.request import JobRequest
from trimast.model.jobs.sandbox_paths import STDIN_FILE
from trimast.net.client.api_client import ApiClient
from trimast.net.client.uploads import CHUNK_BYTES, ContentChanged, Upload

_STDIN: Final = 0


def has_whole_file() -> bool:
    """Return whether stdin is a regular file with data, of which nobody has read anything."""
    try:
        info = os.fstat(_STDIN)
        is_at_start = stat.S_ISREG(info.st_mode) and not os.lseek(_STDIN, 0, os.SEEK_CUR)
        return is_at_start and bool(os.pread(_STDIN, 1, 0))
    except OSError:
        return False


def attach_stdin(api: ApiClient, job: JobRequest) -> JobRequest:
    """Upload the file, and return the job with it. Raises BadDescription, ClusterError."""
    size = os.fstat(_STDIN).st_size

    def read() -> Iterator[bytes]:
        for offset in range(0, size, CHUNK_BYTES):
            length = min(CHUNK_BYTES, size - offset)
            chunk = os.pread(_STDIN, length, offset)
            if len(chunk) < length:
                raise ContentChanged
            yield chunk

    digest = sha256()
    try:
        for chunk in read():
            digest.update(chunk)
        upload = Upload(digest.hexdigest(), size, read)
        api.upload_all([upload])
    except ContentChanged:
        raise BadDescription("stdin has changed while it was read; submit the job again") from None
    uri = {"value": upload.uri, "output_file": STDIN_FILE, "extract": False, "cache": True}
    return job._replace(uris=[*job.uris, uri])
