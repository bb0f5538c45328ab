"""Runs the Kubernetes tests: `python -m tests.kubernetes [OPTION OF PYTEST ...]`."""

import os
import shutil
import sys
import time

from deploy.release import ROOT
from tests.harness.kubernetes.cluster import find_cgroups, run_with_kubernetes
from tests.harness.machines.isolation import SCRATCH


def main() -> int:
    if os.geteuid() != 0:
        sys.exit("only root can start Kubernetes; run this as root")
    if shutil.which("micromamba") is None:
        sys.exit("Kubernetes comes from micromamba; install it: https://mamba.readthedocs.io")
    if "cpuset" not in find_cgroups():
        sys.exit("the nodes need cgroups v1; boot with systemd.unified_cgroup_hierarchy=0")
    os.umask(0o022)
    logs = ROOT / "build" / "kubernetes" / f"{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}"
    logs.mkdir(parents=True)
    print(f"The logs of Kubernetes and of the Pods are in {logs}", flush=True)
    command = [sys.executable, "-m", "pytest", str(ROOT / "tests/kubernetes")]
    command += ["-v", "-s", "--tb=short", "--timeout=900", "--durations=20"]
    return run_with_kubernetes([*command, f"--basetemp={SCRATCH}/pytest", *sys.argv[1:]], logs)


if __name__ == "__main__":
    sys.exit(main())
