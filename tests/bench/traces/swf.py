"""Replays a trace in the Standard Workload Format through the leader's core, beside EASY backfill.

The Parallel Workloads Archive has such traces. See "Real workloads" in
docs/explanations/performance.md.
"""

import argparse
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from tests.bench.traces.swf_figures import (
    Figures,
    draw_plot,
    format_ratios,
    format_table,
    summarize,
)
from tests.bench.traces.swf_file import TraceError, read_trace
from tests.bench.traces.swf_machine import Machine
from tests.bench.traces.swf_reference import POLICIES, EasyScheduler
from tests.bench.traces.swf_replay import Replay


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("trace", type=Path, help="a plain or gzipped file")
    parser.add_argument("--processors", type=int, help="default: the header, or the widest job")
    parser.add_argument("--cores", type=int, help="of each agent; default: 8, or enough for 200")
    parser.add_argument("--one-agent", action="store_true", help="give one agent all processors")
    parser.add_argument("--first", type=int, default=0, help="leave out this many usable jobs")
    parser.add_argument("--count", type=int, help="replay only this many jobs")
    parser.add_argument("--plot", type=Path, help="write the figures to this SVG file")
    options = parser.parse_args(arguments)
    for name, least in {"processors": 1, "cores": 1, "first": 0, "count": 1}.items():
        value = getattr(options, name)
        if value is not None and value < least:
            parser.error(f"--{name} must be at least {least}, not {value}")
    try:
        results = _compare(options)
        print("\n".join(format_table(results)))
        print(format_ratios(results["Trimast"], results["EASY"]))
        if options.plot is not None:
            options.plot.write_text("\n".join(draw_plot(results)) + "\n")
    except (TraceError, OSError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    return 0


def _compare(options: argparse.Namespace) -> dict[str, Figures]:
    usable, processors, notes = read_trace(options.trace, options.processors)
    jobs = usable[options.first :][: options.count]
    if not jobs:
        raise TraceError(f"--first must be below {len(usable)}, the number of usable jobs")
    print(f"{len(usable)} usable jobs")
    for note, count in notes.items():
        print(f"{count} {note}")
    machine = Machine.of(processors, processors if options.one_agent else options.cores)
    print(f"Replaying {len(jobs)} jobs on {machine}.", flush=True)
    results = {
        name: summarize(EasyScheduler(machine, policy).run(jobs), processors)
        for name, policy in POLICIES.items()
    }
    began_s = time.process_time()
    results["Trimast"] = summarize(Replay(machine).run(jobs), processors)
    cpu_ms = 1000 * (time.process_time() - began_s)
    print(f"Trimast took {cpu_ms / len(jobs):.1f} ms of CPU time for each job.\n")
    return results


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
