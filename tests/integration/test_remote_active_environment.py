"""Code without any declaration runs on agents that lack the user's files. This needs the index."""

import os
import re
import shutil
import sys

import pytest

from tests.harness.cluster.remote_cluster import start_remote_cluster
from tests.harness.faults.loop_disk import needs_file_system
from tests.harness.sources import ROOT
from tests.harness.wheel import build_wheel

pytestmark = [pytest.mark.long, pytest.mark.timeout(600), needs_file_system("ext4")]

SQUARES = next(
    block
    for block in re.findall(r"(?s)```python\n(.*?)```", (ROOT / "README.md").read_text())
    if "jobs.map" in block
)


def test_scripts_and_maps_get_what_pip_has_installed(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    with start_remote_cluster() as remote:
        laptop = remote.laptop
        shutil.copy(build_wheel(tmp_path_factory), laptop.home)
        laptop.run(f"{os.path.realpath(sys.executable)} -m venv .venv")
        laptop.run(".venv/bin/pip install -q --no-compile ../*.whl")
        laptop.run("uv venv -q ../paper; uv pip install -q --python ../paper six==1.15.0")
        remote.log_in("ada")
        laptop.write("squares.py", f"{SQUARES}print(squares[:3])")
        assert laptop.run("python squares.py", "ada") == "[0, 1, 4]\n"

        laptop.write("fit.py", "import model")
        laptop.write("model.py", "import six; print(six.__version__)")
        script = ". ../paper/bin/activate; trimast run python fit.py"
        assert laptop.run(script, "ada") == "1.15.0\n"
