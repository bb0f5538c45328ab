"""Looking for data on stdin leaves it to the shell, which may be reading its script from there."""

import subprocess
import sys

import pytest

PROGRAM = """
import sys
from trimast.cli.job.task_input import has_pending_input
print(has_pending_input(), sys.stdin.read())
"""


@pytest.mark.parametrize("data", ["rows", ""])
@pytest.mark.parametrize("is_pipe", [False, True])
def test_looking_for_data_consumes_none(tmp_path, data, is_pipe):
    path = tmp_path / "input"
    path.write_text(data)
    with path.open() as file, subprocess.Popen(["cat", path], stdout=subprocess.PIPE) as writer:
        writer.wait()
        stdin = writer.stdout if is_pipe else file
        output = subprocess.check_output([sys.executable, "-c", PROGRAM], stdin=stdin, text=True)
    assert output == f"{bool(data)} {data}\n"
