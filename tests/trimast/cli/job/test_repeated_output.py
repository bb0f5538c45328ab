"""A pipe gets the output of one run, however the attempts are cut into chunks."""

from random import Random

import pytest

from trimast.cli.job.repeated_output import BLOCK_BYTES, RepeatedOutput


def deliver(attempts, random):
    repeated = RepeatedOutput()
    delivered = b""
    for output in attempts:
        repeated.begin_attempt()
        while output:
            size = random.choice([1, 7, BLOCK_BYTES, 3 * BLOCK_BYTES + 1])
            delivered += repeated.select_new(output[:size])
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
