"""A launcher whose slots last for an hour, unless its environment has a lower `AGE_MAX_S`."""

import os
import sys

from trimast.agent.launcher import slots
from trimast.agent.launcher.__main__ import main

if __name__ == "__main__":
    vars(slots)["AGE_MAX_S"] = float(os.environ.get("AGE_MAX_S", 3_600))
    vars(slots)["IDLE_MAX_S"] = 3_600
    sys.exit(main(*sys.argv[1:]))
