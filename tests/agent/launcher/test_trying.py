"""Trying in a child what the kernel allows, so that everything is taken back."""

import subprocess
import sys


def answer_to(action: str) -> str:
    """In a process of its own, since the one of the tests has threads, and must not fork."""
    code = "import os; from agent.launcher.trying import try_in_child\n"
    code += f"print(try_in_child(lambda: {action}))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    return done.stdout.strip()


def test_the_reason_is_that_of_the_failure() -> None:
    assert answer_to("os.chdir('/')") == "None"
    assert "No such file or directory" in answer_to("os.chdir('/missing')")
