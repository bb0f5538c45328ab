"""Chooses GPUs that are near each other, since these exchange data fastest.

The place of a GPU is the way to it: its NUMA node, and then each bridge of the PCI bus. So GPUs are
the nearer, the longer the common beginning of their places is.
"""

from collections.abc import Mapping, Sequence

Place = tuple[str, ...]


def nearest(free: Sequence[str], number: int, places: Mapping[str, Place]) -> tuple[str, ...]:
    """The first ones if no place is known. There must be so many.

    Of equally near groups, it takes the one with the fewest free GPUs around it. So small tasks
    leave whole switches and nodes to large ones.
    """
    behind: dict[Place, list[str]] = {}
    for gpu in free:
        place = places.get(gpu, ())
        for length in range(len(place) + 1):
            behind.setdefault(place[:length], []).append(gpu)

    def rank(way: Place) -> tuple[int, list[int]]:
        return -len(way), [len(behind[way[:length]]) for length in range(len(way), 0, -1)]

    best = min((way for way, gpus in behind.items() if len(gpus) >= number), key=rank)
    chosen = sorted(behind[best], key=lambda gpu: places.get(gpu, ()))[:number]
    return tuple(gpu for gpu in free if gpu in chosen)
