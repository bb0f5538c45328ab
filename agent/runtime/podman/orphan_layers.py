"""Finds the layers that belong to no image, which a failed pull leaves. All functions block.

podman has no command that lists them, and deletes a layer only with an image. So this reads the
lists in its store, and describes an image that consists of such layers. It never changes the store.
"""

import hashlib
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct, json


class Layer(Struct, frozen=True, rename="kebab"):
    """An entry of podman's `layers.json`. A registry knows it by its compressed digest."""

    id: str
    parent: str = ""
    compressed_diff_digest: str = ""
    diff_digest: str = ""
    diff_size: int = 0


class _Image(Struct):
    layer: str = ""


class OrphanLayers(NamedTuple):
    """All layers of a store by id, and those of them that no image has."""

    layers: Mapping[str, Layer]
    orphans: frozenset[Layer]

    def select(self, digests: Collection[str]) -> set[Layer]:
        return {layer for layer in self.orphans if layer.compressed_diff_digest in digests}

    def list_stacks(self, unwanted: Collection[str], needed: Collection[str]) -> list[list[Layer]]:
        """Return the layers of each image whose removal frees unwanted digests, but no needed."""
        selected = self.select(unwanted)
        parents = {layer.parent for layer in selected}
        stacks = [_list_stack(self.layers, top.id) for top in selected if top.id not in parents]
        return list(filter(self.select(needed).isdisjoint, stacks))


def read_orphans(store: Path) -> OrphanLayers:
    """Read the lists of a store. Raises OSError, DecodeError."""
    layers: dict[str, Layer] = {}
    for path in store.glob("*-layers/layers.json"):
        listed = json.decode(path.read_bytes(), type=list[Layer] | None)
        layers |= {layer.id: layer for layer in listed or ()}
    orphans = set(layers.values())
    for path in store.glob("*-images/images.json"):
        for image in json.decode(path.read_bytes(), type=list[_Image] | None) or ():
            orphans.difference_update(_list_stack(layers, image.layer))
    return OrphanLayers(layers, frozenset(orphans))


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
