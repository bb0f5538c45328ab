"""The provenance of a job: the commit, the files and the packages that its client has reported.

The registry decides nothing by it, so masters store it as compressed JSON, which equal jobs share.
See docs/decisions/0138-provenance.md.
"""

# msgspec copies empty defaults for each instance.
# ruff: noqa: RUF012

import shlex
import zlib
from functools import lru_cache
from typing import Annotated, Any, Final

from msgspec import DecodeError, Meta, Struct, json
from msgspec.structs import replace

from trimast.model.command import CommandInfo
from trimast.model.specs import Spec, doc
from trimast.model.strings import redact_urls

STORED_BYTES_MAX: Final = 8 * 1024
JSON_BYTES_MAX: Final = 128 * 1024
COMMAND_CHARS_MAX: Final = 2_000

_Short = Annotated[str, Meta(max_length=255)]
_Amount = Annotated[int, Meta(ge=0, le=2**53)]


class ProvenanceSpec(Spec, frozen=True, kw_only=True):
    """The origin of a job's code and packages, at the time of its submission."""

    commit: Annotated[_Short, doc("Git commit that was checked out.", option=None)] = ""
    is_dirty: Annotated[
        bool | None,
        doc("Whether there were changes or untracked files.", option=None, unset="unknown"),
    ] = None
    program: Annotated[_Short, doc("Program that has started an engine.", option=None)] = ""
    python: Annotated[_Short, doc("Version of Python, or a range.", option=None)] = ""
    file_count: Annotated[_Amount, doc("Number of uploaded files.", option=None)] = 0
    file_bytes: Annotated[_Amount, doc("Their total size in bytes.", option=None)] = 0
    files: Annotated[
        dict[str, _Amount],
        doc("Their sizes by path. A path that ends with `*` sums up several.", option=None),
    ] = {}
    packages: Annotated[list[str], doc("Packages, as requirements.", option=None)] = []
    is_truncated: Annotated[
        bool, doc("Whether `files` or `packages` was too long to keep.", option=None)
    ] = False
    recipe: Annotated[
        str, doc("How the client has chosen the files, for `job retry --update`.", option=None)
    ] = ""


def encode_provenance(spec: ProvenanceSpec | None) -> bytes:
    """Return the stored form, of at most `STORED_BYTES_MAX`, or b"" for None.

    Long lists are truncated, because a job must not be refused for what only describes it.
    """
    if spec is None:
        return b""
    while True:
        document = json.encode(spec)
        if len(document) <= JSON_BYTES_MAX:
            stored = zlib.compress(document)
            if len(stored) <= STORED_BYTES_MAX:
                return intern_provenance(stored)
        spec = _truncate(spec)


def _truncate(spec: ProvenanceSpec) -> ProvenanceSpec:
    """Halve one list. The files go first, since the commit also describes them."""
    if spec.files:
        files = list(spec.files.items())
        return replace(spec, files=dict(files[: len(files) // 2]), is_truncated=True)
    if len(spec.recipe) > sum(map(len, spec.packages)):
        return replace(spec, recipe="")
    assert spec.packages, "the other fields always fit"
    return replace(spec, packages=spec.packages[: len(spec.packages) // 2], is_truncated=True)


def decode_provenance(stored: bytes) -> dict[str, Any] | None:
    """Return the fields of `ProvenanceSpec`, or None if the job has no provenance."""
    if not stored:
        return None
    return json.decode(zlib.decompress(stored), type=dict[str, Any])


@lru_cache(256)
def find_commit(stored: bytes) -> str:
    """Return the commit of a job, or ""."""
    commit: str = (decode_provenance(stored) or {}).get("commit", "")
    return commit if commit.isalnum() else ""


class _Contents(Struct):
    """The part of a recipe that masters read. It is there because all masters accept a recipe."""

    content_digest: str = ""


def find_content_digest(stored: bytes) -> str:
    """Return the digest of a job's files without their times, or ""."""
    recipe = (decode_provenance(stored) or {}).get("recipe", "")
    try:
        return json.decode(recipe, type=_Contents).content_digest
    except DecodeError, RecursionError:
        return ""


@lru_cache(256)
def intern_provenance(stored: bytes) -> bytes:
    """Return an equal value that was seen before, so that the jobs of a project share one."""
    return stored


def summarize_command(command: CommandInfo) -> str:
    """Return a command as a line of bounded length, without the credentials in its URLs."""
    line = command.value
    if not command.shell:
        line = shlex.join(command.arguments[:COMMAND_CHARS_MAX])
    if len(line) > COMMAND_CHARS_MAX:
        # In a URL that was cut, a password could not be recognized.
        whole_words = line[:COMMAND_CHARS_MAX].rpartition(" ")[0]
        line = f"{whole_words} ..."
    return redact_urls(line)
