"""A launcher whose slots last for `AGE_MAX_S` of its environment, or else for an hour."""

import os
import sys

from trimast.agent.launcher import starter
from trimast.agent.launcher.__main__ import main

if __name__ == "__main__":
    vars(starter)["AGE_MAX_S"] = float(os.environ.get("AGE_MAX_S", 3_600))
    # The launcher is in the cgroup during a start, and the kernel may give it a huge page then.
    vars(starter)["LEFT_BYTES_MAX"] = 6 * 1024 * 1024
    sys.exit(main(*sys.argv[1:]))
