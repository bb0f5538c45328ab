"""Other users of a machine see the command lines of all processes."""

import subprocess
import sys

import pytest

HIDING = """
import sys
from pathlib import Path
from trimast.auth.argv_tokens import hide_tokens

hidden = hide_tokens()
print(hidden, sys.argv[1], Path("/proc/self/cmdline").read_bytes().split(bytes(1))[3].decode())
"""


@pytest.mark.parametrize(
    ("argument", "told"),
    [
        (
            "trimast1-a-abc234@10.0.0.1",
            "True trimast1-a-abc234@10.0.0.1 xxxxxxxxxxxxxxxxx@10.0.0.1",
        ),
        ("--join=trimast1-a-a@h", "True --join=trimast1-a-a@h --join=xxxxxxxxxxxx@h"),
        ("/etc/trimast/token", "False /etc/trimast/token /etc/trimast/token"),
    ],
)
def test_a_token_vanishes_from_the_command_line_and_can_still_be_read_by_the_process(
    argument: str, told: str
) -> None:
    command = [sys.executable, "-c", HIDING, argument]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout == f"{told}\n"
