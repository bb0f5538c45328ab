"""A pipe gets the output of one run, however the attempts are cut into chunks."""

from itertools import zip_longest
from random import Random

import pytest

from trimast.cli.job.repeated_output import BLOCK_BYTES, RepeatedOutput


def deliver(attempts, random, carried=()):
    repeated = RepeatedOutput()
    delivered = b""
    for output, carried_bytes in zip_longest(attempts, carried, fillvalue=0):
        repeated.begin_attempt()
        while output:
            size = random.choice([1, 7, BLOCK_BYTES, 3 * BLOCK_BYTES + 1])
            delivered += repeated.select_new(output[:size], carried_bytes)
            output = output[size:]
    return delivered, repeated


@pytest.mark.parametrize("seed", range(50))
def test_a_repeated_prefix_is_skipped(seed):
    random = Random(seed)
    whole = random.randbytes(random.choice([0, 5, BLOCK_BYTES, 5 * BLOCK_BYTES + 9]))
    interrupted = [whole[: random.randint(0, len(whole))] for _ in range(3)]
    delivered, repeated = deliver([*interrupted, whole], random)
    assert (delivered, repeated.is_exact) == (whole, True)


@pytest.mark.parametrize("seed", range(50))
def test_any_difference_is_found(seed):
    random = Random(seed)
    first = random.randbytes(random.choice([5, BLOCK_BYTES, 3 * BLOCK_BYTES + 9]))
    position = random.randrange(len(first))
    changed = first[:position] + bytes([first[position] ^ 1]) + first[position + 1 :] + b"more"
    for second in (changed, first[:position]):
        delivered, repeated = deliver([first, second], random)
        assert delivered.startswith(first)
        assert not repeated.is_exact


def test_a_resumed_attempt_is_still_shown():
    delivered, repeated = deliver([b"step 1\nstep 2\n", b"step 2\nstep 3\n"], Random(0))
    assert (delivered, repeated.is_exact) == (b"step 1\nstep 2\nstep 2\nstep 3\n", False)


@pytest.mark.parametrize("seed", range(20))
def test_output_that_a_checkpoint_has_carried_is_delivered_once(seed):
    random = Random(seed)
    saved = random.randbytes(random.choice([5, BLOCK_BYTES, 3 * BLOCK_BYTES + 9]))
    attempts = [saved + b"lost", saved + b"second", b"", saved + b"second, unseen, third"]
    carried = [0, len(saved), 0, len(saved + b"second, unseen")]
    delivered, repeated = deliver(attempts, random, carried)
    assert delivered + repeated.flush() == saved + b"lostsecond, unseen, third"
    assert not repeated.is_exact
