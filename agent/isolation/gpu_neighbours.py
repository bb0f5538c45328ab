"""Chooses GPUs that are close in the machine's topology, since they exchange data fastest.

A GPU's place is its topology path: its NUMA node, followed by each PCI bridge. The longer the
common prefix of two paths, the closer the GPUs are.
"""

from collections.abc import Mapping, Sequence

Place = tuple[str, ...]


def nearest(free: Sequence[str], number: int, places: Mapping[str, Place]) -> tuple[str, ...]:
    """Return the `number` closest free GPUs, or the first ones if the topology is unknown.

    `free` must contain at least `number` GPUs. Among equally close groups, the one with the fewest
    free GPUs around it wins, so that small tasks leave whole switches and nodes to large tasks.
    """
    by_prefix: dict[Place, list[str]] = {}
    for gpu in free:
        place = places.get(gpu, ())
        for length in range(len(place) + 1):
            by_prefix.setdefault(place[:length], []).append(gpu)

    def rank(prefix: Place) -> tuple[int, list[int]]:
        return -len(prefix), [
            len(by_prefix[prefix[:length]]) for length in range(len(prefix), 0, -1)
        ]

    best = min((prefix for prefix, gpus in by_prefix.items() if len(gpus) >= number), key=rank)
    chosen = sorted(by_prefix[best], key=lambda gpu: places.get(gpu, ()))[:number]
    return tuple(gpu for gpu in free if gpu in chosen)
