"""The path of a test's cgroups, which no other test run on the machine uses."""

import hashlib
from pathlib import Path


def cgroup_root(tmp_path: Path) -> str:
    digest = hashlib.sha256(str(tmp_path).encode()).hexdigest()
    return f"trimast-test/{digest[:12]}"
