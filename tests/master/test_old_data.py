"""Data from before format 1 is refused with a clear message, and is not changed.

The archive has a local cluster with one master, and its backup. Commit d6926b48 wrote them.
"""

import subprocess
import sys
from pathlib import Path

import pytest

ARCHIVE = Path(__file__).parent / "recorded" / "before_format_1.tar.gz"
PEERS = "m1=127.0.0.1:1/127.0.0.1:2/127.0.0.1:3"


def read_tree(directory: Path) -> dict[Path, tuple[bytes | None, int]]:
    return {
        path: (path.read_bytes() if path.is_file() else None, path.stat().st_mtime_ns)
        for path in (directory, *directory.rglob("*"))
    }


@pytest.mark.parametrize(
    "command",
    [
        f"master --id m1 --cluster local-3055cbbf --peers {PEERS} --data-dir old/m1",
        "up --dir old",
        "inspect old/m1",
        "inspect old/backup",
        "backup --data-dir old/m1 --out new",
        f"restore old/backup --id m1 --peers {PEERS} --data-dir new",
        "recover plan old/m1 --out new",
        "recover apply --data-dir old/m1 --plan plan --yes",
    ],
)
@pytest.mark.long
def test_old_data_is_refused_and_unchanged(tmp_path: Path, command: str) -> None:
    old = tmp_path / "old"
    old.mkdir()
    subprocess.run(["tar", "-xzf", ARCHIVE, "--no-same-owner", "-C", old], check=True)
    before = read_tree(old)
    done = subprocess.run(
        [sys.executable, "-m", "trimast.cli", *command.split()],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    [message] = done.stderr.splitlines()
    assert "written by a development build from before format 1" in message
    assert done.returncode == (2 if command.startswith("up") else 1)
    assert read_tree(old) == before
    assert list(tmp_path.iterdir()) == [old]
