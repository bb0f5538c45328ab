"""The path of a test's cgroups, which no other test run on the machine uses."""

import hashlib
from pathlib import Path


def cgroup_root(tmp_path: Path) -> str:
    digest = hashlib.sha256(str(tmp_path).encode()).hexdigest()
    return f"trimast-test/{digest[:12]}"


def find_cgroup_files(path: str) -> list[Path]:
    """Find a file in all hierarchies, without walking the cgroups that other tests remove."""
    mount = Path("/sys/fs/cgroup")
    found = (*mount.glob(path), *mount.glob(f"*/{path}"))
    return sorted({file.resolve() for file in found})
