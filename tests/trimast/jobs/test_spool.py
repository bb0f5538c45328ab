"""Outputs stay apart, and large ones stay out of memory."""

import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import repeat

from trimast.jobs.spool import MEMORY_BYTES_MAX, Spool
from trimast.model.units import MIB


def test_large_outputs_of_several_threads_come_back_whole():
    outputs = [repeat(bytes([number]) * MIB, 32) for number in range(4)]
    tracemalloc.start()
    with closing(Spool()) as spool, ThreadPoolExecutor(4) as pool:
        for number, extents in enumerate(list(pool.map(spool.add, outputs))):
            assert sum(chunk.count(number) for chunk in spool.read(extents)) == 32 * MIB
        assert spool.add([b""]) == []
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak_bytes < 3 * MEMORY_BYTES_MAX
