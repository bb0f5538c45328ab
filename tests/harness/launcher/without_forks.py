"""A launcher that fails every task that it would fork."""

import sys
from typing import NoReturn
from unittest.mock import patch

from trimast.agent.launcher.__main__ import main
from trimast.agent.launcher.fork import Forker


def refuse(*_: object) -> NoReturn:
    raise OSError("the task would be forked")


if __name__ == "__main__":
    with patch.object(Forker, "fork_all", refuse):
        sys.exit(main(*sys.argv[1:]))
