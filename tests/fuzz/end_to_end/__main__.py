"""Sends malformed requests to a local cluster, and lists those that do harm.

python -m tests.fuzz.end_to_end [--seconds 60] [--seed N] [--only NUMBER ...]
"""

import argparse
import asyncio
import random
import sys
import tempfile
from pathlib import Path

from tests.fuzz.end_to_end.fuzzer import Fuzzer


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--seed", type=int, default=random.randrange(10**6))
    parser.add_argument("--only", type=int, nargs="+", help="repeat these requests")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        fuzzing = Fuzzer(Path(directory) / "cluster", options.seed)
        work = fuzzing.repeat(options.only) if options.only else fuzzing.run(options.seconds)
        sys.stdout.write(f"seed {options.seed}\n")
        asyncio.run(work)
    sys.stdout.write(f"{fuzzing.sent} requests\n")
    found = len(fuzzing.findings.texts)
    sys.exit(f"{found} findings" if found else 0)


if __name__ == "__main__":
    main()
