import json
import subprocess
import sys

import pytest

from tests.bench.scale.scheduling import WORKER
from tests.harness.sources import ROOT


@pytest.mark.long
def test_the_array_of_the_benchmark_fills_a_small_cluster() -> None:
    # The worker patches the leader's class, so it needs a process of its own.
    output = subprocess.check_output([sys.executable, WORKER, "3", "4"], cwd=ROOT)
    assert json.loads(output)["starts per CPU second"] > 0
