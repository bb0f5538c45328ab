"""Maps the paths of this machine to those in the sandbox of a job."""

import glob
import io
import os
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from trimast.jobs.description import BadDescription, as_list
from trimast.jobs.environment import escape_placeholders, list_task_uris

if TYPE_CHECKING:
    from trimast.model.command import Uri

_ARCHIVES: Final = (".tar", ".gz", ".tgz", ".bz2", ".tbz2", ".xz", ".txz", ".zip")


def find_sandbox_path(file: str, project: Path | None) -> str:
    """Return the path that an entry of `files` has in the sandbox."""
    path = Path(os.path.abspath(file))
    return str(path.relative_to(find_base(path, project)))


def find_base(path: Path, project: Path | None) -> Path:
    """Return the directory that stands for the top of the sandbox, for an absolute path."""
    bases = [Path.cwd()]
    if project is not None:
        bases = [project, project.resolve(), *bases]
    return next(filter(path.is_relative_to, bases), path.parent)


def find_start_directory(fields: Mapping[str, Any], project: Path | None) -> str:
    """Return the directory of the sandbox that stands for the current one, or else "."."""
    if project is None or fields.get("cwd"):
        return "."
    return find_sandbox_path(".", project)


def find_task_path(fields: Mapping[str, Any], file: str, project: Path | None) -> str:
    """Return the path of an entry of `files`, relative to the directory where the task starts."""
    start = find_start_directory(fields, project)
    return os.path.relpath(f"/{find_sandbox_path(file, project)}", f"/{start}")


def read_exclusions(fields: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the patterns of `exclude`, as they are matched against paths in the sandbox."""
    return tuple(os.path.normpath(text).strip("/") for text in as_list(fields.get("exclude")))


def translate_paths(fields: Mapping[str, Any], project: Path | None) -> dict[str, Any]:
    """Return the fields that must change, so that their paths mean what they mean here."""
    changes: dict[str, Any] = {}
    variables = fields.get("env") or {}
    if project is not None and "PYTHONPATH" in variables and not fields.get("cwd"):
        entries = variables["PYTHONPATH"].split(":")
        for position, entry in enumerate(entries):
            if Path(entry).is_relative_to(project):
                entries[position] = find_task_path(fields, entry, project)
        changes["env"] = {**variables, "PYTHONPATH": ":".join(entries)}
    start = find_start_directory(fields, project)
    if start == ".":
        return changes
    changes["cwd"] = escape_placeholders(fields, start)
    if patterns := _read_strings(fields, "outputs"):
        prefix = glob.escape(changes["cwd"])
        changes["outputs"] = [os.path.normpath(os.path.join(prefix, text)) for text in patterns]
    if checkpoint := find_checkpoint_path(fields, project):
        changes["checkpoint"] = checkpoint
    return changes


def find_checkpoint_path(fields: Mapping[str, Any], project: Path | None) -> str:
    """Return the path of a job's checkpoint directory in the sandbox, or ""."""
    checkpoint = fields.get("checkpoint")
    # The masters refuse ".", which would replace the code of the job.
    if not isinstance(checkpoint, str) or os.path.normpath(checkpoint) == ".":
        return ""
    return os.path.normpath(os.path.join(find_start_directory(fields, project), checkpoint))


def pack_scaffold(
    fields: Mapping[str, Any], project: Path | None, shims: Mapping[str, str]
) -> bytes | None:
    """Return a tar file with the start directory, its links and the shims, if a task needs any."""
    start = find_start_directory(fields, project)
    if start == "." and not shims:
        return None
    import tarfile

    def describe(path: str, kind: bytes) -> tarfile.TarInfo:
        member = tarfile.TarInfo(path)
        member.type = kind
        member.mode = 0o755
        return member

    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        if start != ".":  # The project lacks this directory if .gitignore names it.
            tar.addfile(describe(start, tarfile.DIRTYPE))
        for path, target in _plan_links(fields, project).items():
            link = describe(path, tarfile.SYMTYPE)
            link.linkname = os.path.relpath(f"/{target}", f"/{os.path.dirname(path)}")
            tar.addfile(link)
        for path, script in shims.items():
            shim = describe(path, tarfile.REGTYPE)
            shim.size = len(script)
            tar.addfile(shim, io.BytesIO(script.encode("ascii")))
    return archive.getvalue()


def check_reserved_paths(
    fields: Mapping[str, Any], project: Path | None, names: Collection[str]
) -> None:
    """Raise BadDescription if a volume or a link needs one of these paths of uploaded files."""
    volumes = _list_volume_paths(fields)
    reserved = {path: path for path in volumes} | _plan_links(fields, project)
    for path, target in reserved.items():
        if not any(f"{name}/".startswith(f"{path}/") for name in names):
            continue
        exclude = f"leave it out with --exclude {path} (`exclude` in Python)"
        if target in volumes:
            raise BadDescription(
                f"volumes: the volume at {target!r} would hide {path!r}, which is sent with the"
                f" job; {exclude}, or give the volume another path"
            )
        raise BadDescription(
            f"project: {path!r} is in the place of the {target!r} that the job gets; rename it,"
            f" or {exclude}"
        )


def find_extracted_uris(fields: Mapping[str, Any]) -> list[str]:
    """Return the names of the archives among `uris`, which agents extract at the top."""
    return [uri.path for uri in list_uris(fields) if uri.extract and uri.path.endswith(_ARCHIVES)]


def _plan_links(fields: Mapping[str, Any], project: Path | None) -> dict[str, str]:
    """Map paths in the start directory to what the job gets at the top of its sandbox."""
    start = find_start_directory(fields, project)
    if project is None or start == ".":
        return {}
    targets = _list_volume_paths(fields)
    targets += [uri.path for uri in list_uris(fields)]
    if fields.get("input_from"):
        targets.append("inputs")
    if fields.get("gang"):
        targets.append("hostfile")
    for file in as_list(fields.get("files")):
        if not Path(os.path.abspath(file)).is_relative_to(project):
            targets.append(find_sandbox_path(file, project))
    return {f"{start}/{target}": target for target in targets}


def list_uris(fields: Mapping[str, Any]) -> list["Uri"]:
    """Return the `uris` of a job, as far as they decide the names in its sandbox."""
    uris = []
    for entry in list_task_uris(fields):
        from trimast.model.command import Uri  # It is slow to import, and few jobs have `uris`.

        given = {"value": entry} if isinstance(entry, str) else entry
        name = str(given.get("output_file") or "")
        extract = bool(given.get("extract", True))
        uris.append(Uri(str(given.get("value", "")), output_file=name, extract=extract))
    return uris


def _list_volume_paths(fields: Mapping[str, Any]) -> list[str]:
    """Return the paths of the volumes that are mounted in the sandbox."""
    paths = (text.split(":")[1] for text in _read_strings(fields, "volumes") if ":" in text)
    return [os.path.normpath(path) for path in paths if not os.path.isabs(path)]


def _read_strings(fields: Mapping[str, Any], name: str) -> list[str]:
    """Return a list of strings, or [] for an invalid value, which the masters will report."""
    value = fields.get(name)
    if isinstance(value, list | tuple) and all(text and isinstance(text, str) for text in value):
        return list(value)
    return []
