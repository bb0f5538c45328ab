"""uv is found from any thread."""

import subprocess
import sys

PROGRAM = """
import sys, threading, uv
from concurrent.futures import ThreadPoolExecutor
from trimast.process.uv import find_uv

def search(_):
    barrier.wait()
    return find_uv()

sys.setswitchinterval(1e-6)
barrier = threading.Barrier(16)
print(len(set(ThreadPoolExecutor(16).map(search, range(16)))))
"""


def test_the_first_searches_of_a_process_may_overlap() -> None:
    assert subprocess.check_output([sys.executable, "-c", PROGRAM], text=True) == "1\n"
