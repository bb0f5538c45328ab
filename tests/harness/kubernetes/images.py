"""Builds the images that the nodes get: that of this checkout, and that of the previous release."""

from pathlib import Path
from typing import Final

from deploy import release
from tests.harness.machines import cache
from tests.harness.machines.host import run
from tests.harness.releases import PREVIOUS_RELEASE

REPOSITORY: Final = "localhost/trimast-kubernetes"
CURRENT_TAG: Final = "current"
RELEASED_TAG: Final = "released"


def save_images(archive: Path) -> None:
    """Write both images to an archive. podman rebuilds only the layers that have changed."""
    if not run("podman", "images", "--quiet", release.BASE_IMAGE):
        release.build_base_image()
    current = _build(release.ROOT, CURRENT_TAG)
    released = _build(cache.released_source(PREVIOUS_RELEASE), RELEASED_TAG)
    run("podman", "save", "--multi-image-archive", "--output", archive, current, released)


def _build(source: Path, tag: str) -> str:
    lock = source / release.LOCK.relative_to(release.ROOT)
    wheels = cache.cached(
        f"wheels-{release.PYTHON}-{cache.digest(lock.read_text())}",
        lambda directory: release.download_dependencies(directory, lock),
    )
    name = f"{REPOSITORY}:{tag}"
    release.build_image(name, wheels, source)
    return name
