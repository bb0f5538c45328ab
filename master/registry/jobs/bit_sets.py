"""Converts between the numbers of instances and bit sets, in which bit N stands for instance N.

Each operation on a bit set copies it, which takes long for a million instances.
"""

from collections.abc import Collection, Iterator


def numbers_in(bits: int) -> Iterator[int]:
    """Yield the members of a bit set in ascending order."""
    number = -1
    while bits:
        distance = (bits & -bits).bit_length()
        bits >>= distance
        number += distance
        yield number


def bits_of(numbers: Collection[int]) -> int:
    """Return the bit set with these members."""
    if not numbers:
        return 0
    lowest = min(numbers)
    bits = bytearray((max(numbers) - lowest) // 8 + 1)
    for number in numbers:
        position, bit = divmod(number - lowest, 8)
        bits[position] |= 1 << bit
    return int.from_bytes(bits, "little") << lowest
