"""Runs the commands of docs/explanations/performance.md, and keeps their output: `make bench`."""

import re
import sys
from typing import Final

from tests.harness.sources import ROOT
from tests.release_check.__main__ import main
from tests.release_check.parts import Part

PAGE: Final = ROOT / "docs" / "explanations" / "performance.md"


def parse_parts(page: str) -> list[Part]:
    """Return a part for each line of the form `python -m MODULE ARGUMENTS  # NAME`."""
    parts = []
    for line in re.findall(r"^python -m (.*)", page, re.MULTILINE):
        command, _, name = map(str.strip, line.partition("#"))
        if not re.fullmatch(r"[\w-]+", name):
            raise ValueError(f"{command!r} has no name; add a comment such as '# web-ui'")
        variables = {"BENCHMARK": command}
        parts.append(Part(name, "bench-part", variables, history_directory="build/bench"))
    return parts


if __name__ == "__main__":
    sys.exit(main(ROOT, parse_parts(PAGE.read_text()), sys.argv[1:]))
