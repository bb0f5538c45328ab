"""Runs the machine tests: `python -m tests.machines [--exact] [OPTION OF PYTEST ...]`."""

import argparse
import os
import shutil
import sys
import time

from deploy.release import ROOT
from tests.harness.machines import cache
from tests.harness.machines.cloud import CLOUD_PACKAGES
from tests.harness.machines.images import build_caches
from tests.harness.machines.isolation import SCRATCH, run_isolated
from tests.harness.releases import RELEASES


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--exact", action="store_true", help="package the present source code")
    options, pytest_options = parser.parse_known_args()
    if os.geteuid() != 0:
        parser.error("only root can boot machines; run this as root")
    if shutil.which("micromamba") is None:
        parser.error("the package needs micromamba; install it: https://mamba.readthedocs.io")
    os.umask(0o022)
    # The tests cannot download anything, since they have a network of their own.
    cache.kernel()
    for version in RELEASES:
        cache.disk(cache.released_package(version))
    package = cache.package(is_exact=options.exact)
    cache.disk(package)
    cache.disk(package, *CLOUD_PACKAGES)
    build_caches(package)
    logs = ROOT / "build" / "machines" / f"{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}"
    print(f"The journals of the machines are in {logs}", flush=True)
    command = [sys.executable, "-m", "pytest", str(ROOT / "tests/machines")]
    command += ["-v", "-s", "--tb=short", "--timeout=900", "--durations=20"]
    command += [f"--package={package}", f"--machine-logs={logs}", f"--basetemp={SCRATCH}/pytest"]
    if not options.exact:
        command.append("--update-source")
    return run_isolated([*command, *pytest_options])


if __name__ == "__main__":
    sys.exit(main())
