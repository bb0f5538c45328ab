"""An API client that keeps uploads in memory."""

import hashlib
import io
import tarfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from trimast.jobs.environments.sources import Sources
from trimast.jobs.plan import Plan
from trimast.jobs.request import parse_job
from trimast.jobs.uploads import attach_files
from trimast.model.jobs.sandbox_paths import PLACEHOLDER_LIST
from trimast.net.client.api_client import ApiClient, Document
from trimast.net.client.uploads import ContentChanged, Upload
from trimast.net.errors import InvalidRequest


class UploadSink(ApiClient):
    """It refuses every query about the size of files.

    Attributes:
        stored: The content of each URI.
        before_upload: Runs between the computation of the digests and the transfer.
    """

    def __init__(self) -> None:
        super().__init__([], 1)
        self.stored: dict[str, bytes] = {}
        self.before_upload: Callable[[], object] = lambda: None

    def query(self, _path: str, _body: Document, /, **_query: Any) -> Document:
        raise InvalidRequest("the files are too large")

    def upload_all(
        self, uploads: Sequence[Upload], on_progress: Callable[[int], None] = lambda _bytes: None
    ) -> None:
        self.before_upload()
        for upload in uploads:
            if upload.uri not in self.stored:
                data = b"".join(upload.read())
                if (hashlib.sha256(data).hexdigest(), len(data)) != (upload.sha256, upload.size):
                    raise ContentChanged
                self.stored[upload.uri] = data
        on_progress(sum(upload.size for upload in uploads))

    def upload_job(
        self, fields: dict[str, Any], *, is_implicit: bool = False, is_engine: bool = False
    ) -> list[Any]:
        """Upload the files of a job, and return the `uris` that this adds."""
        job = parse_job(fields)
        sources = Sources(Path(job.project) if job.project else None)
        if is_implicit:
            job = job._replace(project="")
        plan = Plan(job, sources, is_engine=is_engine).with_files()
        return list(attach_files(self, plan).job.uris[len(job.uris) :])

    def send(self, fields: dict[str, Any], **options: Any) -> dict[str, str]:
        """Upload the files of a job, and return the text of each file and the target of links."""
        files = {}
        for uri in self.upload_job(fields, **options):
            if uri.get("output_file") == PLACEHOLDER_LIST:
                continue
            with tarfile.open(fileobj=io.BytesIO(self.stored[uri["value"]])) as tar:
                for member in tar:
                    assert member.name not in files
                    if member.issym():
                        files[member.name] = f"-> {member.linkname}"
                    elif data := tar.extractfile(member):
                        files[member.name] = data.read().decode()
        return files
