"""Reads and measures the layers in podman's store, but never changes it. All functions block.

podman reports neither the inodes of an image, nor the orphans that a failed pull leaves, which are
layers without an image. It deletes a layer only with an image, so orphans must first get one.
"""

import hashlib
import threading
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import Struct, json

from trimast.agent.sandbox.contents import Size, sum_by_user
from trimast.agent.sandbox.disk_usage import measure_tree

MEASURED_LAYERS_MAX: Final = 4096


class Layer(Struct, frozen=True, rename="kebab"):
    """An entry of podman's `layers.json`. A registry knows it by its compressed digest."""

    id: str
    parent: str = ""
    compressed_diff_digest: str = ""
    diff_digest: str = ""
    diff_size: int = 0


class _Image(Struct):
    id: str
    layer: str = ""


class LayerStore(NamedTuple):
    """The layers of a store.

    Attributes:
        layers: By id.
        first_images: The id of the oldest image that has each layer. Orphans have no entry.
    """

    path: Path
    layers: Mapping[str, Layer]
    first_images: Mapping[Layer, str]

    def measure_images(self, owners: Mapping[str, str]) -> dict[str, Size]:
        """Return the size of each user's layers, given the user of each image id."""
        return sum_by_user(
            (owners[image_id], measure_layer(self.path, layer))
            for layer, image_id in self.first_images.items()
            if image_id in owners
        )

    def find_orphans(self, digests: Collection[str]) -> set[Layer]:
        named = {layer for layer in self.layers.values() if layer.compressed_diff_digest in digests}
        return named - self.first_images.keys()

    def list_stacks(self, digests: Collection[str]) -> list[list[Layer]]:
        """Return the layers of each image whose removal would free these orphans."""
        selected = self.find_orphans(digests)
        parents = {layer.parent for layer in selected}
        return [_list_stack(self.layers, top.id) for top in selected if top.id not in parents]


def read_store(store: Path) -> LayerStore:
    """Read the lists of a store. Raises OSError, DecodeError."""
    layers: dict[str, Layer] = {}
    for path in store.glob("*-layers/layers.json"):
        listed = json.decode(path.read_bytes(), type=list[Layer] | None)
        layers |= {layer.id: layer for layer in listed or ()}
    first_images: dict[Layer, str] = {}
    for path in store.glob("*-images/images.json"):
        for image in json.decode(path.read_bytes(), type=list[_Image] | None) or ():
            for layer in _list_stack(layers, image.layer):
                first_images.setdefault(layer, image.id)
    return LayerStore(store, layers, first_images)


@lru_cache(MEASURED_LAYERS_MAX)
def measure_layer(store: Path, layer: Layer) -> Size:
    """Return the size of a layer, or that of its archive if its files cannot be read."""
    has_forbidden = threading.Event()
    with suppress(OSError):  # Other drivers have other directories.
        size = measure_tree(store / "overlay" / layer.id, has_forbidden.set)
        if not has_forbidden.is_set():
            return size
    return Size(layer.diff_size, 1)


def write_image(directory: Path, stack: Sequence[Layer]) -> None:
    """Write an image for podman's `dir:` transport, without the layers, which podman has."""
    diff_ids = [layer.diff_digest for layer in stack]
    config = json.encode({"os": "linux", "rootfs": {"type": "layers", "diff_ids": diff_ids}})
    config_hash = hashlib.sha256(config).hexdigest()
    manifest = {
        "schemaVersion": 2,
        "config": _describe("config.v1+json", f"sha256:{config_hash}", len(config)),
        "layers": [_describe("layer.v1.tar", part.diff_digest, part.diff_size) for part in stack],
    }
    (directory / config_hash).write_bytes(config)
    (directory / "manifest.json").write_bytes(json.encode(manifest))


def _describe(kind: str, digest: str, size_bytes: int) -> dict[str, object]:
    return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": digest, "size": size_bytes}


def _list_stack(layers: Mapping[str, Layer], top_id: str) -> list[Layer]:
    """Return a layer and all below it, lowest first."""
    stack: list[Layer] = []
    layer = layers.get(top_id)
    while layer is not None:
        stack.append(layer)
        layer = layers.get(layer.parent)
    return stack[::-1]
