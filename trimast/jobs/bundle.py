"""Packs the files that are uploaded with a job."""

import gzip
import io
import logging
import os
import stat
import tarfile
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, Final, NamedTuple

from trimast.jobs.description import BadDescription
from trimast.model.command import Uri, is_link_inside, is_output_name, redact_uri
from trimast.net.uploads import CONTENT_BYTES_MAX

ENTRIES_MAX: Final = 100_000
"""The number of files that an agent extracts by default."""
_EXCLUDE: Final = "leave files out with --exclude PATTERN (`exclude` in Python)"
_log: Final = logging.getLogger("trimast")
"""Without any configuration, its warnings are printed on stderr."""


class _Entry(NamedTuple):
    """A file, directory or link, with its name in the sandbox and its path on this machine."""

    name: str
    path: str
    info: os.stat_result


def bundle_of_job(fields: Mapping[str, Any]) -> bytes:
    """Return the bundle for the `files` of a job. Raises BadDescription."""
    taken: dict[str, str] = {}
    if fields.get("gang"):
        taken["hostfile"] = "the list of the gang's hosts"
    for entry in fields.get("uris") or ():
        given = {"value": entry} if isinstance(entry, str) else entry
        uri = Uri(str(given.get("value", "")), output_file=str(given.get("output_file") or ""))
        taken[uri.path] = f"uri {redact_uri(uri.value)}"
    return bundle(_as_list(fields["files"]), _as_list(fields.get("exclude") or ()), taken)


def bundle(
    paths: Iterable[str | os.PathLike[str]],
    exclude: Sequence[str] = (),
    taken: Mapping[str, str] | None = None,
) -> bytes:
    """Return a compressed tar archive of files and directory trees, with their modes and mtimes.

    Paths below the current directory are preserved, so that a command can use them. Other paths are
    shortened to their base name. Links are followed if they lead to a file or another directory.

    Args:
        exclude: Patterns for the names or paths to omit from directories.
        taken: What else the sandbox will have, by its path there.

    Raises:
        BadDescription: A file cannot be read, two have the same name, or they are too large.
    """
    patterns = [os.path.normpath(pattern).strip("/") for pattern in exclude]
    archive = io.BytesIO()
    try:
        entries = _collect(sorted({os.path.abspath(path) for path in paths}), patterns)
        _check_names(entries, taken or {})
        _check_size(entries)
        with (
            gzip.GzipFile(fileobj=archive, mode="wb", compresslevel=1, mtime=0) as packed,
            tarfile.open(fileobj=packed, mode="w") as tar,
        ):
            for entry in entries:
                _add(tar, entry)
    except OSError as error:
        if error.filename is None:
            raise BadDescription(f"files: a file has changed while it was read: {error}") from None
        raise BadDescription(f"files: {error.filename}: {error.strerror}") from None
    return archive.getvalue()


def _as_list(value: str | Sequence[str]) -> Sequence[str]:
    if isinstance(value, str):
        return [value]
    return value


def _collect(paths: Sequence[str], patterns: Sequence[str]) -> list[_Entry]:
    entries: dict[str, _Entry] = {}
    sources: dict[str, str] = {}  # The path on this machine of each name at the top of the sandbox.
    here = Path.cwd()
    for path in paths:
        if Path(path).is_relative_to(here):
            base = here
        else:
            base = Path(path).parent
        root = _Entry(str(Path(path).relative_to(base)), path, os.stat(path))
        if not (stat.S_ISREG(root.info.st_mode) or stat.S_ISDIR(root.info.st_mode)):
            raise BadDescription(f"files: {path} is neither a regular file nor a directory")
        for entry in _walk(root, patterns, frozenset()):
            top = entry.name.partition("/")[0]
            source = os.path.join(base, top)
            other = sources.setdefault(top, source)
            if other != source and not os.path.samefile(other, source):
                raise BadDescription(
                    f"files: {other} and {source} would both be {top!r} in the sandbox; rename "
                    "one of them, or submit from a directory that contains both"
                )
            entries.setdefault(entry.name, entry)
            if len(entries) > ENTRIES_MAX:
                most = Counter(name.partition("/")[0] for name in entries).most_common(1)[0][0]
                raise BadDescription(
                    f"files: there are more than {ENTRIES_MAX}, most of them in {most}; {_EXCLUDE}"
                )
    return list(entries.values())


def _walk(
    entry: _Entry, patterns: Sequence[str], parents: frozenset[tuple[int, int]]
) -> Iterator[_Entry]:
    """Yield an entry and everything below it. `parents` has the devices and inodes above it."""
    if entry.name != ".":
        yield entry
    if not stat.S_ISDIR(entry.info.st_mode):
        return
    parents |= {(entry.info.st_dev, entry.info.st_ino)}
    for child in sorted(os.listdir(entry.path)):
        name = os.path.normpath(f"{entry.name}/{child}")
        path = os.path.join(entry.path, child)
        if any(fnmatchcase(f"/{name}", f"*/{pattern}") for pattern in patterns):
            continue
        if os.path.exists(path):
            info = os.stat(path)
        else:
            info = os.lstat(path)
        if (info.st_dev, info.st_ino) in parents:
            info = os.lstat(path)  # Following this link would never end.
        if stat.S_ISLNK(info.st_mode) and not is_link_inside(name, target := os.readlink(path)):
            _log.warning("warning: %s is not sent: its link to %s cannot be followed", name, target)
        elif stat.S_IFMT(info.st_mode) in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK):
            yield from _walk(_Entry(name, path, info), patterns, parents)
        else:
            _log.warning("warning: %s is not sent: it is a socket, a pipe or a device", name)


def _check_names(entries: Sequence[_Entry], taken: Mapping[str, str]) -> None:
    parents = {str(parent): what for path, what in taken.items() for parent in Path(path).parents}
    for name, path, info in entries:
        top = name.partition("/")[0]
        other = taken.get(name, taken.get(top))
        if is_output_name(top):
            other = f"the task's own {top}"
        if other is None and not stat.S_ISDIR(info.st_mode):
            other = parents.get(name)
        if other is not None:
            raise BadDescription(
                f"files: {path} would be {name!r} in the sandbox, where it collides with {other}; "
                f"rename it, or {_EXCLUDE}"
            )


def _check_size(entries: Sequence[_Entry]) -> None:
    sizes = Counter[str]()
    for name, _, info in entries:
        sizes[name] = info.st_size if stat.S_ISREG(info.st_mode) else 0
    if sizes.total() <= CONTENT_BYTES_MAX:
        return
    groups = Counter[str]()
    for depth in range(1, max(name.count("/") for name in sizes) + 2):
        groups.clear()
        for name, size in sizes.items():
            groups["/".join(name.split("/")[:depth])] += size
        if len(groups) > 1:
            break
    largest = ", ".join(f"{name} ({size / 2**20:.1f} MiB)" for name, size in groups.most_common(3))
    raise BadDescription(
        f"files: the total size is {sizes.total() / 2**20:.1f} MiB, and at most "
        f"{CONTENT_BYTES_MAX >> 20} MiB can be sent; the largest are {largest}; {_EXCLUDE}, put "
        "them in a directory that the agents share, or list them in `uris`"
    )


def _add(tar: tarfile.TarFile, entry: _Entry) -> None:
    member = tarfile.TarInfo(entry.name)
    member.mode = entry.info.st_mode & 0o777
    member.mtime = entry.info.st_mtime
    if stat.S_ISREG(entry.info.st_mode):
        with open(entry.path, "rb") as file:
            member.size = os.fstat(file.fileno()).st_size
            tar.addfile(member, file)
        return
    if stat.S_ISDIR(entry.info.st_mode):
        member.type = tarfile.DIRTYPE
    else:
        member.type = tarfile.SYMTYPE
        member.linkname = os.readlink(entry.path)
    tar.addfile(member)
