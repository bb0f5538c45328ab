"""The logs of detached processes have a bound."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from trimast.process.modules import LOG_FILE_VARIABLE, child_environment

SERVER = """
import structlog
from trimast.process import logs
logs.set_up_logs("info", as_json=True)
log = structlog.get_logger().info
"""
LAUNCHER = "import trimast.agent.launcher.log as logs; log = logs.log"
WRITE = """
logs.LOG_BYTES_MAX = 1000
for number in range(200):
    log("counted", number=number)
"""


@pytest.mark.parametrize(("program", "files"), [(SERVER, 3), (LAUNCHER, 2)])
def test_a_log_keeps_its_newest_lines(tmp_path: Path, program: str, files: int) -> None:
    path = tmp_path / "log"
    environment = child_environment({**os.environ, LOG_FILE_VARIABLE: str(path)})
    with path.open("ab") as log:
        command = [sys.executable, "-c", program + WRITE]
        subprocess.run(command, stdout=log, stderr=log, env=environment, check=True)
    assert [each.stat().st_size < 1200 for each in tmp_path.iterdir()] == [True] * files
    assert '"number": 199' in path.read_text()
