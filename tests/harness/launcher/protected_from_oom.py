"""A launcher that takes the file `score` in the directory of its test for its `oom_score_adj`."""

import sys
from pathlib import Path

from trimast.agent.launcher import fork
from trimast.agent.launcher.__main__ import main

if __name__ == "__main__":
    score = Path(sys.argv[1]).parents[1] / "score"
    score.write_text("0")
    vars(fork)["OOM_SCORE_ADJ"] = str(score)
    sys.exit(main(*sys.argv[1:]))
