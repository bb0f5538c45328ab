"""Records how the files and packages of a job were chosen, so that a retry can choose them again.

Every submission passes through here, so slow modules are imported only for jobs that need them.
"""

import json
import os
from hashlib import sha256
from itertools import takewhile
from pathlib import Path
from typing import Any, Final, NamedTuple

lazy import msgspec

from trimast.jobs.environments.programs import find_python_script
from trimast.jobs.environments.sources import Sources
from trimast.jobs.environments.summary import Summary
from trimast.jobs.project import list_enclosing_directories
from trimast.jobs.request import CLIENT_FIELDS, JobRequest
from trimast.jobs.script_files import DIRECTIVE, is_comment_or_empty, read_job_script
from trimast.model.strings import redact_urls
lazy from trimast.jobs.environments.credentials import has_credentials

SOURCE_FIELDS: Final = (
    *CLIENT_FIELDS,
    *("cwd", "image", "user", "volumes", "input_from", "gang", "checkpoint"),
)
"""The fields that decide what is sent. A recipe has no arguments and no variables."""


class Recipe(NamedTuple):
    """The inputs of `make_plan`. The provenance of a job has them as JSON.

    Attributes:
        directory: The absolute path from which the job was submitted.
        checkout_path: That directory relative to the top of its Git checkout, or "".
        project: The directory that was sent, relative to `directory`, or "".
        fields: The `SOURCE_FIELDS`, and the file names of the `uris`.
        python_command: The command up to its Python script, or [].
        slurm_script: The path of the script of which the job has a copy, or "".
        script_digest, header_digest: Those of that script; see `digest_header`.
        newest_mtime_s: The latest modification time of the files that were sent.
        content_digest: That of those files, by which masters recognize the same job; see `Archive`.
    """

    directory: str
    checkout_path: str
    is_local: bool
    project: str
    fields: dict[str, Any]
    python_command: list[str]
    slurm_script: str
    script_digest: str
    header_digest: str
    newest_mtime_s: float
    content_digest: str | None = None

    def encode(self) -> str:
        return json.dumps(self._asdict())

    @classmethod
    def decode(cls, text: str) -> Recipe:
        """Return the recipe, or raise ValueError."""
        values = msgspec.convert(json.loads(text), dict[str, Any])
        recipe: Recipe = msgspec.convert([values.get(name) for name in cls._fields], cls)
        return recipe


def record_recipe(job: JobRequest, sources: Sources, summary: Summary, slurm_script: str) -> str:
    """Return the encoded recipe of a job, or "" if it would be incomplete or hold credentials."""
    uris = job.list_uris()
    if job.has_environment or any(uri.is_stored for uri in uris):
        return ""
    if any(has_credentials(entry) or redact_urls(entry) != entry for entry in job.requirements):
        return ""
    fields = job.to_fields()
    chosen = {name: fields[name] for name in SOURCE_FIELDS if fields.get(name)}
    if uris:
        chosen["uris"] = [{"value": uri.path, "output_file": uri.path} for uri in uris]
    command = sources.command or job.words
    position = None if isinstance(job.command, str) else find_python_script(command)
    script = read_job_script(slurm_script, job.cwd) if slurm_script else ""
    recipe = Recipe(
        directory=os.getcwd(),
        checkout_path=find_checkout_path(),
        is_local=job.is_local,
        project=locate_project(sources),
        fields=chosen,
        python_command=[] if position is None else command[: position + 1],
        slurm_script=slurm_script,
        script_digest=digest_text(script),
        header_digest=digest_header(script),
        newest_mtime_s=max((file.mtime_s for file in summary.files), default=0.0),
        content_digest=summary.content_digest,
    )
    return recipe.encode()


def locate_project(sources: Sources) -> str:
    """Return the project relative to the current directory, or "" if none is sent."""
    return os.path.relpath(sources.project) if sources.project else ""


def find_checkout_path() -> str:
    """Return the current directory relative to the top of its Git checkout, or ""."""
    for directory in list_enclosing_directories(Path.cwd()):
        if os.path.exists(directory / ".git"):
            return os.path.relpath(".", directory)
    return ""


def digest_header(script: str) -> str:
    """Return a digest of the lines of a Slurm script that have become fields of its job."""
    header = takewhile(is_comment_or_empty, script.split("\n"))
    return digest_text("\n".join(line for line in header if line.startswith(("#!", DIRECTIVE))))


def digest_text(text: str) -> str:
    return sha256(text.encode(errors="surrogateescape")).hexdigest()[:16]
