"""The examples of `submit -h` and `run -h` work when they are pasted into a shell."""

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import StartCluster
from trimast.cli.job.help_text import RUN_EXAMPLES, SUBMIT_EXAMPLES

pytestmark = pytest.mark.timeout(300)


@pytest.mark.parametrize("is_clean", [False, True], ids=["in_place", "in_sandbox"])
def test_the_examples_succeed(start_cluster: StartCluster, tmp_path: Path, is_clean: bool) -> None:
    cluster = start_cluster(masters=1)
    directory = tmp_path / "work"
    directory.mkdir()
    (directory / "fit.py").write_text("print('fitted')\n")
    (directory / "inputs.txt").write_text("b\na\n")
    (directory / "serve.py").write_text("import os, signal; os.environ['PORT']; signal.pause()\n")
    (directory / "job.sh").write_text("#!/bin/sh\n#SBATCH --time=5\ntrue\n")
    options = [f"--dir={cluster.directory}"]
    if is_clean:
        options.append("--clean")  # As on a remote cluster, tasks find only the uploaded files.
    program = (sys.executable, "-m", "trimast.cli")
    for example in (*RUN_EXAMPLES.values(), *SUBMIT_EXAMPLES.values()):
        _, command, arguments = example.split(maxsplit=2)
        if command == "submit":
            arguments = f"--wait {arguments}"
        result = subprocess.run(
            ["sh", "-c", f"{shlex.join([*program, command, *options])} {arguments}"],
            cwd=directory,
            env={"PATH": os.environ["PATH"], "HOME": str(tmp_path)},
            input="exit\n",
            capture_output=True,
            text=True,
            check=False,
            timeout=120,
        )
        assert result.returncode == 0, f"{example}\n{result.stdout}{result.stderr}"
