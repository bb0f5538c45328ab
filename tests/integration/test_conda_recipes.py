"""The command with which a project of conda or pixi is refused runs that project."""

import json
import os
import platform
import shutil
import subprocess
import sys
from hashlib import sha256
from pathlib import Path

import pytest

from tests.harness.clients.python_projects import write_files
from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.sources import ROOT

pytestmark = pytest.mark.long
PLATFORM = "linux-64" if platform.machine() == "x86_64" else "linux-aarch64"


def create_channel(directory: Path) -> str:
    """Return the URL of a channel whose only package has the program `greet`."""
    record = {"name": "greet", "version": "1", "build": "0", "build_number": 0, "depends": []}
    files = {
        "info/index.json": json.dumps(record),
        "info/files": "bin/greet\n",
        "bin/greet": "#!/bin/sh\necho hello from conda\n",
    }
    write_files(directory / "source", files)
    (directory / "source/bin/greet").chmod(0o755)
    stem = directory / PLATFORM / "greet-1-0"
    package = Path(shutil.make_archive(str(stem), "bztar", directory / "source"))
    data = package.read_bytes()
    record |= {"sha256": sha256(data).hexdigest(), "size": len(data), "subdir": PLATFORM}
    for subdirectory, packages in ((PLATFORM, {package.name: record}), ("noarch", {})):
        listing = {"info": {"subdir": subdirectory}, "packages": packages}
        write_files(directory / subdirectory, {"repodata.json": json.dumps(listing)})
    return directory.as_uri()


def run_shell(line: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["sh", "-c", line], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )


@pytest.mark.parametrize("tool", ["micromamba", "pixi"])
def test_the_recipe_in_the_refusal_works(
    start_cluster: StartCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, tool: str
) -> None:
    monkeypatch.setenv("PATH", str(ROOT / ".venv/pixi/bin"), prepend=os.pathsep)
    if shutil.which(tool) is None:
        pytest.skip(f"needs {tool}")
    channel = create_channel(tmp_path / "channel")
    cluster = start_cluster(masters=1)
    monkeypatch.setenv("TRIMAST_MASTERS", ",".join(cluster.master_addresses))
    monkeypatch.setenv("PATH", os.path.dirname(sys.executable), prepend=os.pathsep)
    (tmp_path / "lab").mkdir()
    monkeypatch.chdir(tmp_path / "lab")
    if tool == "pixi":
        workspace = f'[workspace]\nchannels = ["{channel}"]\nplatforms = ["{PLATFORM}"]\n'
        Path("pixi.toml").write_text(workspace + '[dependencies]\ngreet = "*"\n')
        subprocess.run(["pixi", "lock"], check=True)
    else:
        settings = f'channels: ["{channel}", nodefaults]\ndependencies: [greet]\n'
        Path("environment.yml").write_text(settings)

    refusal = run_shell("trimast run --clean greet")
    assert refusal.returncode == 2, refusal.stderr
    recipe = refusal.stderr.splitlines()[-1].replace("COMMAND", "greet")
    result = run_shell(recipe.replace("trimast run", "trimast run --clean"))
    assert result.stdout.endswith("hello from conda\n"), result.stderr
