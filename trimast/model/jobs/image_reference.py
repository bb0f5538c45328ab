"""Parses the names of container images.

podman also takes archives, directories and ids for a name, which let a user read files as root or
replace the images of others. Only references to a registry are valid here.
Source of the grammar: https://github.com/distribution/reference.
"""

import re
from typing import Final

from trimast.model.value import Value

REFERENCE_CHARS_MAX: Final = 512
LOCAL_REGISTRY: Final = "localhost"
"""The registry in the names of images that were built or imported on a machine."""
DEFAULT_REGISTRY: Final = "docker.io"
_TRANSPORTS: Final = frozenset(
    (
        *("atomic", "containers-storage", "dir", "docker-archive", "docker-daemon"),
        *("oci", "oci-archive", "ostree", "sif", "tarball"),
    )
)
"""Prefixes that podman does not take for a host or a repository; see containers-transports(5)."""
_REGISTRY: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9.-]*(:[0-9]{1,5})?")
_COMPONENT: Final = re.compile(r"[a-z0-9][a-z0-9._-]*")
_TAG: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._-]{0,127}")
_DIGEST: Final = re.compile(r"sha(256|384|512):[0-9a-f]{64,128}")


class ImageReference(Value):
    """An image in a registry.

    Attributes:
        registry: A host with an optional port, or "" for a short name such as `alpine:3`.
        version: `:TAG` or `@DIGEST`.
    """

    registry: str
    repository: str
    version: str

    def full_name(self, default_registry: str = DEFAULT_REGISTRY) -> str:
        """Return the name with a registry and a version, as podman lists it."""
        registry = self.registry or default_registry
        if registry == f"index.{DEFAULT_REGISTRY}":
            registry = DEFAULT_REGISTRY
        if registry == DEFAULT_REGISTRY and "/" not in self.repository:
            return f"{registry}/library/{self.repository}{self.version}"
        return f"{registry}/{self.repository}{self.version}"


def parse_image_reference(text: str) -> ImageReference:
    """Parse `[REGISTRY/]REPOSITORY[:TAG][@DIGEST]`. Raises ValueError."""
    if len(text) > REFERENCE_CHARS_MAX:
        raise ValueError(f"must have at most {REFERENCE_CHARS_MAX} characters, not {len(text)}")
    name, has_digest, digest = text.partition("@")
    first, has_slash, rest = name.partition("/")
    registry = ""
    if has_slash and (first == LOCAL_REGISTRY or "." in first or ":" in first):
        registry = first
        name = rest
    repository, has_tag, tag = name.partition(":")
    is_valid = (
        text.partition(":")[0] not in _TRANSPORTS
        and (not registry or _REGISTRY.fullmatch(registry))
        and all(map(_COMPONENT.fullmatch, repository.split("/")))
        and (not has_tag or _TAG.fullmatch(tag))
        and (not has_digest or _DIGEST.fullmatch(digest))
    )
    if not is_valid:
        raise ValueError(
            f"must be a name like docker.io/library/alpine:3, not {text!r}; push archives and "
            "directories to a registry first"
        )
    if digest:
        version = f"@{digest}"
    else:
        version = f":{tag or 'latest'}"
    return ImageReference(registry, repository, version)


def is_digest(text: str) -> bool:
    return _DIGEST.fullmatch(text) is not None


def is_image_id(text: str) -> bool:
    return is_digest(f"sha256:{text}")


def is_local(name: str) -> bool:
    """Return whether a name stands for an image that was built or imported on a machine."""
    return name.startswith(f"{LOCAL_REGISTRY}/")


def is_tag(name: str) -> bool:
    """Return whether a push or a build may change what this name stands for."""
    try:
        return parse_image_reference(name).version.startswith(":")
    except ValueError:
        return False


def with_digest(name: str, digest: str) -> str:
    """Return the full name of an image with a digest in place of its tag. Raises ValueError."""
    reference = parse_image_reference(name)
    return ImageReference(reference.registry, reference.repository, f"@{digest}").full_name()
