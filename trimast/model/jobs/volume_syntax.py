"""Parses the field `volumes` of a job."""

import posixpath
import re
from typing import Final, NamedTuple

from trimast.model.container import Volume
from trimast.model.jobs.spec import JobSpec
from trimast.model.jobs.volumes import HOST_SUFFIX, VolumeClaim
from trimast.model.operation import validate_container_path
from trimast.model.units import parse_size_mib

DEFAULT_SIZE_MIB: Final = 1024
_NAME: Final = re.compile("[A-Za-z0-9][A-Za-z0-9_.-]{0,99}(#[0-9]{1,4})?")


class ParsedVolumes(NamedTuple):
    """The paths of the agent or the sandbox that an image mounts, and the job's claims."""

    paths: tuple[Volume, ...]
    claims: tuple[VolumeClaim, ...]


def parse_volumes(spec: JobSpec) -> ParsedVolumes:
    """Parse the field `volumes`. Raises ValueError."""
    paths: list[Volume] = []
    claims: list[VolumeClaim] = []
    has_local_data = False
    for text in spec.volumes:
        source, target, option = _split(text)
        if _NAME.fullmatch(source) and option != "ro":
            claims.append(_parse_named(spec, source, target, option))
            continue
        paths.append(_parse_path(spec, source, target, option))
        if source.startswith("/") and option == "rw":
            has_local_data = True
    targets = {path.container_path for path in paths} | {claim.path for claim in claims}
    if len(targets) < len(spec.volumes):
        raise ValueError("mounts two directories at the same path")
    if len({claim.name for claim in claims}) < len(claims):
        raise ValueError("has the same named volume twice; give each path its own name")
    if has_local_data and spec.service and not (spec.gang or spec.every_agent):
        claims.append(VolumeClaim(f"{spec.name}{HOST_SUFFIX}"))
    return ParsedVolumes(tuple(paths), tuple(claims))


def _split(text: str) -> tuple[str, str, str]:
    found = re.fullmatch("""([^:,"']{1,1000}):([^:,"']{1,1000})(?::([^:]{1,20}))?""", text)
    if found is None or not text.isprintable() or ".." in re.split("[/:]", text):
        raise _invalid(text)
    return found[1], posixpath.normpath(found[2]), found[3] or "rw"


def _invalid(text: str) -> ValueError:
    return ValueError(
        f"{text[:80]!r} is not a valid volume (examples: data:/data:10G, /srv/redis:/data,"
        " ./conf:/etc/app:ro)"
    )


def _parse_named(spec: JobSpec, name: str, target: str, option: str) -> VolumeClaim:
    if spec.gang:
        raise ValueError("a gang cannot have named volumes; use a path of a shared file system")
    if not target.strip("/"):
        raise _invalid(f"{name}:{target}")
    is_in_image = bool(spec.image) and target.startswith("/")
    if not is_in_image and (error := validate_container_path(target)):
        raise ValueError(f"outside an image, the path of {name} {error} (example: {name}:data)")
    size_mib = DEFAULT_SIZE_MIB if option == "rw" else round(parse_size_mib(option))
    name, _, number = name.partition("#")
    if not number:
        return VolumeClaim(name, target, size_mib)
    if spec.service or spec.count not in (None, 1) or spec.array or spec.items or spec.grid:
        raise ValueError(f"only a batch job with one instance can take {name}#{number}")
    return VolumeClaim(name, target, size_mib, int(number))


def _parse_path(spec: JobSpec, source: str, target: str, option: str) -> Volume:
    if not target.startswith("/") or option not in ("ro", "rw", "shared"):
        raise _invalid(f"{source}:{target}:{option}")
    # A misspelled name must not become a directory of the sandbox, which loses its data.
    if "/" not in source and source != "." and option != "ro":
        raise ValueError(
            f"{source[:80]!r} is not a valid volume name; use up to 100 letters, digits and _.-,"
            " starting with a letter or digit, or put ./ before a path of the sandbox"
        )
    if not spec.image:
        raise ValueError("needs `image`; other tasks see the agent's directories anyway")
    if _NAME.fullmatch(source) and not (spec.uris or spec.input_from):
        raise ValueError(
            f"a named volume cannot be read-only; remove `:ro`, or write ./{source} for a path of"
            " the sandbox"
        )
    return Volume(target, posixpath.normpath(source), read_only=option == "ro")
