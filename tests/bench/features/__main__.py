"""Times every feature through the command line, the Python client and HTTP, beside a baseline.

python -m tests.bench.features [CASE ...] [--against BUILD] [--rounds 3] [--interface cli]
    [--size small|large|NUMBER]

Each build has one master and two agents from `trimast init`, with default settings. The builds and
the baseline take turns. The table begins with the worst ratio. "Pipe" is `tar`, TLS through
loopback, and `tar`. A submission ends at the first line of its task.
"""

import argparse
import sys
from collections.abc import Sequence
from contextlib import ExitStack, closing
from itertools import groupby, islice, product
from typing import NamedTuple

from tests.bench.build_cluster import cluster_of
from tests.bench.features.cases import CASES, Case
from tests.bench.features.station import Interface, Station
from tests.bench.other_build import AGAINST, checkouts
from tests.bench.spread import Median


class Row(NamedTuple):
    """The ratio of this build to the baseline, and its line in the table."""

    ratio: float
    line: str
    is_small: bool


def measure(
    name: str, interface: Interface, size: int, stations: Sequence[Station], rounds: int
) -> Row:
    case = CASES[name]
    with ExitStack() as stack:
        runs = [stack.enter_context(closing(case.measure(s, interface, size))) for s in stations]
        _warm_up, *samples = islice(zip(*runs, strict=True), 1 + rounds)
    by_build = list(zip(*samples, strict=True))
    baseline_s = Median(pair[1] for pairs in by_build for pair in pairs)
    took_s, *others_s = (Median(pair[0] for pair in pairs) for pairs in by_build)
    ratio = took_s / baseline_s
    line = f"{ratio:6.2f} x  {name:15} {interface:6} {size:>9,} {case.unit:9} {took_s:.3f} s"
    line += f"; {case.baseline} {float(baseline_s):.3f} s"
    for other_s in others_s:
        line += f"; other build {float(other_s):.3f} s, {other_s / baseline_s:.2f} x"
    if case.target is not None and size == case.sizes[-1]:
        line += f"; {'meets' if ratio <= case.target else 'MISSES'} {case.target} x"
    return Row(ratio, line, is_small=size == case.sizes[0])


def rank(row: Row) -> tuple[bool, float]:
    """Keep small inputs apart, whose ratios mostly show the start of a Python process."""
    return row.is_small, -row.ratio


def choose_sizes(case: Case, choices: Sequence[str]) -> list[int]:
    named = {"small": case.sizes[0], "large": case.sizes[-1]}
    return sorted({named[choice] if choice in named else int(choice) for choice in choices})


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("cases", nargs="*", choices=CASES, metavar="CASE", help=", ".join(CASES))
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--interface", type=Interface, action="append")
    parser.add_argument("--size", action="append")
    options = parser.parse_args()
    rows: list[Row] = []
    with checkouts(options.against) as builds, ExitStack() as stack:
        clusters = [stack.enter_context(cluster_of(b, masters=1, agents=2)) for b in builds]
        stations = [Station(cluster) for cluster in clusters]
        for name in options.cases or CASES:
            case = CASES[name]
            interfaces = [each for each in case.interfaces if each in (options.interface or [each])]
            sizes = choose_sizes(case, options.size or ["small", "large"])
            for size, interface in product(sizes, interfaces):
                rows.append(measure(name, interface, size, stations, options.rounds))
                print(rows[-1].line, file=sys.stderr, flush=True)
    for is_small, group in groupby(sorted(rows, key=rank), key=lambda row: row.is_small):
        print("\nSmall inputs:" if is_small else "Large inputs:")
        print("\n".join(row.line for row in group))


if __name__ == "__main__":
    main()
