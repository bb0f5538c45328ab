"""Collects the project and the `files` of a job, and uploads them."""

import os
import stat
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

from trimast.jobs import upload_archives
from trimast.jobs.description import BadDescription
from trimast.jobs.environments.layout import (
    check_reserved_paths,
    find_base,
    find_checkpoint_path,
    is_reserved,
)
from trimast.jobs.environments.redacted_files import redact_files
from trimast.jobs.progress import TransferBar
from trimast.jobs.project_files import (
    ENTRIES_MAX,
    TEMPLATE_SUFFIXES,
    describe_empty_directory,
    find_fullest,
    format_largest,
    is_clutter,
    is_excluded,
    is_secret,
    select_implicit,
    walk_project,
    warn_once,
)
from trimast.jobs.request import JobRequest
from trimast.jobs.selection import Cause, Omission, Selection
from trimast.jobs.shared_steps import sharing_steps
from trimast.jobs.upload_archives import LocalFile, count_bytes
from trimast.model.jobs.sandbox_paths import is_link_inside, is_output_name, is_within
from trimast.model.units import format_mib
from trimast.net.client.api_client import ApiClient
from trimast.net.client.uploads import MISSING_PATH, ContentChanged
from trimast.net.errors import InvalidRequest
lazy from trimast.jobs.calls.worker import COUNTS, has_outcomes
lazy from trimast.model.command import redact_uri

ATTEMPTS_MAX: Final = 3
"""How often the files are collected, if they change during the upload."""
_UNCHECKED_BYTES_MAX: Final = 64 * 1024 * 1024
_EXCLUDE: Final = "leave files out with --exclude PATTERN (`exclude` in Python)"


def upload_files(
    api: ApiClient,
    selection: Selection,
    select_again: Callable[[], Selection],
    *,
    has_project: bool,
) -> tuple[list[dict[str, Any]], Selection]:
    """Upload what the masters lack of a selection. Return the `uris`, and what they contain.

    Args:
        select_again: Returns a new selection, if a file has changed since the last one.

    Raises:
        BadDescription: A file cannot be read, or the files are too large.
        ClusterError: Too few masters have stored them.
    """
    for attempt in range(1, ATTEMPTS_MAX + 1):
        if attempt > 1:
            with sharing_steps({}):  # The earlier walk is outdated.
                selection = select_again()
        entries = selection.entries
        try:
            if has_project or count_bytes(entries) > upload_archives.ARCHIVE_BYTES:
                uris, digest = _upload_archives(api, entries, may_recall=attempt == 1)
            else:
                # Keep these bytes and this name: others would update a running service.
                archive, digest = upload_archives.compress(entries)
                uris = [_describe_uri(api.upload(archive), "files.tar.gz")]
            return uris, selection._replace(content_digest=digest)
        except ContentChanged:
            continue
        except OSError as error:
            if attempt == ATTEMPTS_MAX or not isinstance(error, FileNotFoundError):
                raise _describe_error(error) from None
    newest = max(selection.entries, key=lambda entry: (not entry.is_directory, entry.stamp))
    raise BadDescription(
        f"files: a file has changed while it was read, probably {newest.path}; wait until it is "
        f"complete, or {_EXCLUDE}"
    )


def _describe_error(error: OSError) -> BadDescription:
    return BadDescription(f"files: {error.filename or 'a file cannot be read'}: {error.strerror}")


def _upload_archives(
    api: ApiClient, entries: Sequence[LocalFile], *, may_recall: bool
) -> tuple[list[dict[str, Any]], str]:
    """Return the `uris` of the archives, and the digest of their contents."""
    _check_size(api, entries)
    with TransferBar("reading files", count_bytes(entries)) as bar:
        prepared = [
            upload_archives.prepare_archive(part, bar.advance, may_recall=may_recall)
            for part in upload_archives.divide(entries)
        ]
    uploads = [archive.upload for archive in prepared]
    with TransferBar("uploading", sum(upload.size for upload in uploads)) as bar:
        api.upload_all(uploads, bar.move_to)
    uris = [
        _describe_uri(upload.uri, f"files-{number}.tar") for number, upload in enumerate(uploads)
    ]
    digests = "".join(archive.content_digest for archive in prepared)
    return uris, sha256(digests.encode()).hexdigest()


def _describe_uri(value: str, name: str) -> dict[str, Any]:
    return {"value": value, "output_file": name, "cache": True}


def _check_size(api: ApiClient, entries: Sequence[LocalFile]) -> None:
    """Ask a master about large files, before time is spent on reading them."""
    total_bytes = count_bytes(entries)
    if total_bytes <= _UNCHECKED_BYTES_MAX:
        return
    try:
        api.query(MISSING_PATH, {"sha256": [], "total_bytes": total_bytes})
    except InvalidRequest as error:
        raise BadDescription(
            f"files: the total size is {format_mib(total_bytes)}, and {error}; the "
            f"largest are {format_largest(entries)}; {_EXCLUDE}"
        ) from None


def select_files(
    job: JobRequest,
    directory: Path | None,
    *,
    is_engine: bool = False,
    declarations: Collection[str] = (),
) -> Selection:
    """Return what travels of a job's `files` and of its project, and what does not.

    A project that the user has not named has lower limits, and gives way to files of the same name.

    Args:
        is_engine: Of such a project that is too large, send the Python files.
        declarations: See `redact_files`.

    Raises:
        BadDescription: A file cannot be read, two have the same name, or there are too many.
    """
    try:
        return _select(job, directory, declarations, is_engine=is_engine)
    except OSError as error:
        raise _describe_error(error) from None


def _select(
    job: JobRequest, given: Path | None, declarations: Collection[str], *, is_engine: bool
) -> Selection:
    exclude = job.exclusions
    paths = {Path(os.path.abspath(path)) for path in job.files}
    is_implicit = not job.has_project
    project = Selection()
    if given is not None:
        root = Path(os.path.realpath(given))
        if not root.is_dir():
            raise BadDescription(f"project: {given} is not a directory")
        if is_implicit:
            project = select_implicit(root, exclude, is_engine=is_engine)
        else:
            project, _ = walk_project(root, exclude, is_implicit=False)
        if is_engine and is_implicit and not Path.cwd().is_relative_to(root):
            given = None  # The program opens its `files` by their paths from the current directory.
        links = {Path(entry.path) for entry in project.entries if entry.link}
        paths = {_bypass_links(path, links) for path in paths}
    named, secrets = _collect_named(sorted(paths, key=str), given, exclude)
    names = _SandboxNames(job)
    for entry in named:
        if problem := names.validate(entry):
            raise BadDescription(f"files: {problem}; rename it, or {_EXCLUDE}")
    names.add_files(named)
    entries: dict[str, LocalFile] = {}
    omissions = _subtract_named(project.omissions, paths)
    omissions += [secret for secret in secrets if secret not in omissions]
    for entry in project.entries:
        problem = names.validate(entry)
        if problem is None:
            entries[entry.name] = entry
        elif is_implicit:
            omissions.append(Omission(entry.path, Cause.COLLISION))
        else:
            raise BadDescription(f"project: {problem}; rename it, or {_EXCLUDE}")
    entries.update((entry.name, entry) for entry in named)
    _check_count(entries.values())
    check_reserved_paths(job, given, entries.keys())
    omissions = [omission for omission in omissions if not _is_empty_directory(omission)]
    if given is not None:
        # A program that works here may write to a directory such as results/ without creating it.
        for path in _list_ignored_directories(project.omissions):
            entry = describe_empty_directory(path, given.resolve())
            if names.validate(entry) is None and not is_reserved(job, given, entry.name):
                entries.setdefault(entry.name, entry)
    selection = Selection(list(entries.values()), omissions)
    given_paths = set(map(str, paths))
    if checkpoint := entries.get(find_checkpoint_path(job, given)):
        selection = _without_checkpoint(selection, checkpoint, paths)
    direct = {entry.name for entry in named if entry.path in given_paths}
    selection = redact_files(selection, declarations, direct)
    return selection._replace(has_only_sources=project.has_only_sources)


def _list_ignored_directories(omissions: Iterable[Omission]) -> list[str]:
    ignored = (omission.path for omission in omissions if omission.cause is Cause.IGNORED)
    return [path for path in ignored if os.path.isdir(path) and not os.path.islink(path)]


def _is_empty_directory(omission: Omission) -> bool:
    """Return whether the job gets all that there is, because the ignored directory is empty."""
    with suppress(OSError):
        return bool(_list_ignored_directories([omission])) and not os.listdir(omission.path)
    return False


def _without_checkpoint(
    selection: Selection, directory: LocalFile, named: Collection[Path]
) -> Selection:
    """Leave out what a run on this machine has saved, except for the paths that name it."""
    wanted = {path for path in named if path.is_relative_to(directory.path)}
    entries = []
    has_omitted_files = False
    for entry in selection.entries:
        is_saved = is_within(entry.name, directory.name)
        if not is_saved or any(map(Path(entry.path).is_relative_to, wanted)):
            entries.append(entry)
        elif not entry.is_directory:
            has_omitted_files = True
    if not has_omitted_files:
        return selection
    omissions = _subtract_named([Omission(directory.path, Cause.CHECKPOINT)], wanted)
    return Selection(entries, [*selection.omissions, *omissions])


def _subtract_named(omissions: Iterable[Omission], named: Collection[Path]) -> list[Omission]:
    """Return the omissions that remain when these paths are sent."""
    if not named:
        return list(omissions)
    parents = {parent for path in named for parent in path.parents}
    remaining = []
    for omission in omissions:
        path = Path(omission.path)
        is_sent = any(ancestor in named for ancestor in (path, *path.parents))
        if is_sent and omission.cause not in (Cause.LFS_POINTER, Cause.EMPTY_SUBMODULE):
            continue
        if path in parents and os.access(path, os.R_OK):
            children = [child for child in sorted(path.iterdir()) if not is_clutter(child.name)]
            parts = [Omission(str(child), omission.cause) for child in children]
            remaining += _subtract_named(parts, named)
        else:
            remaining.append(omission)
    return remaining


def _bypass_links(path: Path, links: set[Path]) -> Path:
    """Resolve the parents of a path if one is among these links. Agents write through no link."""
    if links.isdisjoint(path.parents):
        return path
    return path.parent.resolve() / path.name


def _collect_named(
    paths: Sequence[Path], project: Path | None, exclude: Sequence[str]
) -> tuple[list[LocalFile], list[Omission]]:
    """Return the entries of `files`, following links, and the secrets that stay here."""
    entries: dict[str, LocalFile] = {}
    secrets: list[Omission] = []
    sources: dict[str, str] = {}  # The path on this machine of each name at the top of the sandbox.
    for path in paths:
        base = find_base(path, project)
        info = path.stat()
        if not (stat.S_ISREG(info.st_mode) or stat.S_ISDIR(info.st_mode)):
            raise BadDescription(f"files: {path} is neither a regular file nor a directory")
        for entry in _walk(str(path.relative_to(base)), str(path), info, exclude, frozenset()):
            if isinstance(entry, Omission):
                secrets.append(entry)
                continue
            top = entry.name.partition("/")[0]
            source = os.path.join(base, top)
            other = sources.setdefault(top, source)
            if other != source and not os.path.samefile(other, source):
                raise BadDescription(
                    f"files: {other} and {source} would both be {top!r} in the sandbox; rename "
                    "one of them, or submit from a directory that contains both"
                )
            entries.setdefault(entry.name, entry)
            _check_count(entries.values())
    sent = {entry.path for entry in entries.values()}
    return list(entries.values()), [secret for secret in secrets if secret.path not in sent]


def _walk(
    top_name: str,
    top_path: str,
    top_info: os.stat_result,
    exclude: Sequence[str],
    parents: frozenset[tuple[int, int]],
) -> Iterator[LocalFile | Omission]:
    """Yield an entry and everything below it, except for secrets, which need their own names.

    Args:
        parents: The devices and inodes above the entry.
    """
    if top_name != ".":
        yield LocalFile.from_stat(top_name, top_path, top_info)
    if not stat.S_ISDIR(top_info.st_mode):
        return
    parents |= {(top_info.st_dev, top_info.st_ino)}
    named = Path(top_path, "x").parents[len(parents) - 1]
    wants_secrets = _is_private(str(named), is_directory=True)
    for child in sorted(os.scandir(top_path), key=lambda child: child.name):
        name = os.path.normpath(f"{top_name}/{child.name}")
        path = child.path
        if is_excluded(name, exclude):
            continue
        places = (path, os.path.realpath(path)) if child.is_symlink() else (path,)
        is_private = any(_is_private(place, is_directory=child.is_dir()) for place in places)
        if is_private and not wants_secrets:
            yield Omission(path, Cause.SECRET)
            continue
        if os.path.exists(path):
            info = os.stat(path)
        else:
            info = os.lstat(path)
        if (info.st_dev, info.st_ino) in parents:
            info = os.lstat(path)  # Following this link would never end.
        if stat.S_ISLNK(info.st_mode) and not is_link_inside(name, target := os.readlink(path)):
            warn_once(f"{name} is not sent: its link to {target} cannot be followed")
        elif stat.S_IFMT(info.st_mode) in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK):
            yield from _walk(name, path, info, exclude, parents)
        else:
            warn_once(f"{name} is not sent: it is a socket, a pipe or a device")


def _is_private(path: str, *, is_directory: bool) -> bool:
    """Return whether a path is a secret, or a repository, with its history and its remotes."""
    if path.endswith(TEMPLATE_SUFFIXES):
        return False
    return path.endswith("/.git") or is_secret(path, is_directory=is_directory)


def _check_count(entries: Collection[LocalFile]) -> None:
    if len(entries) > ENTRIES_MAX:
        raise BadDescription(
            f"files: there are more than {ENTRIES_MAX}, most of them in {find_fullest(entries)}; "
            f"{_EXCLUDE}"
        )


class _SandboxNames:
    """The paths that a sandbox will have, each with a description of its source."""

    def __init__(self, job: JobRequest) -> None:
        self._files: dict[str, str] = {}
        self._directories: dict[str, str] = {}
        self._local_paths: dict[str, str] = {}
        self._is_map = job.is_map
        if job.is_gang:
            self._add("hostfile", "the list of the gang's hosts")
        for uri in job.list_uris():
            self._add(uri.path, f"uri {redact_uri(uri.value)}")

    def add_files(self, entries: Iterable[LocalFile]) -> None:
        for entry in entries:
            self._local_paths[entry.name] = entry.path
            self._add(entry.name, entry.path, is_directory=entry.is_directory)

    def _add(self, name: str, source: str, *, is_directory: bool = False) -> None:
        sources = self._directories if is_directory else self._files
        sources[name] = source
        self._directories.update(dict.fromkeys(_parents_of(name), source))

    def _is_written_by_task(self, name: str) -> bool:
        if not self._is_map:
            return is_output_name(name)
        return is_output_name(name) or has_outcomes(name) or name == COUNTS

    def validate(self, entry: LocalFile) -> str | None:
        """Return an error if something else takes the place of the entry, or None."""
        local_path = self._local_paths.get(entry.name)
        if local_path and os.path.realpath(local_path) == os.path.realpath(entry.path):
            return None
        other = None
        top = entry.name.partition("/")[0]
        if self._is_written_by_task(top):
            other = f"the task's own {top}"
        elif self._files:
            lineage = (entry.name, *_parents_of(entry.name))
            other = next(filter(None, map(self._files.get, lineage)), None)
        if other is None and entry.name in self._directories and not entry.is_directory:
            other = self._directories[entry.name]
        if other is None:
            return None
        return (
            f"{entry.path} would be {entry.name!r} in the sandbox, where it collides with {other}"
        )


def _parents_of(name: str) -> Iterator[str]:
    while name := name.rpartition("/")[0]:
        yield name
