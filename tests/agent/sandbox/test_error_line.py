"""A failure is described by its error, whatever its program prints afterwards."""

from pathlib import Path
from textwrap import indent

import pytest

from trimast.agent.sandbox.error_line import choose_error_line
from trimast.agent.sandbox.last_line import read_last_lines

FRAMES = 'Traceback (most recent call last):\n  File "t.py", line 1, in f\n    g()\n'
PYTHON = f"{FRAMES}KeyError: 'x'\n"
HYDRA = "\nSet the environment variable HYDRA_FULL_ERROR=1 for a complete stack trace.\n"
TORCHRUN = f"{FRAMES}torch.distributed.elastic.multiprocessing.errors.ChildFailedError: \n====\n"
CASES = {
    "nothing": ("", ""),
    "plain": ("begun\n  no space left\n", "no space left"),
    "only a footer": ("Execution halted", "Execution halted"),
    "python": (PYTHON, "KeyError: 'x'"),
    "chained": (f"{PYTHON}\nDuring handling:\n\n{FRAMES}Stop\n", "Stop"),
    "hydra": (PYTHON + HYDRA, "KeyError: 'x'"),
    "torchrun": (indent(PYTHON, "[rank1]: ") + "failed\n" + TORCHRUN, "KeyError: 'x'"),
    "unknown footer": (PYTHON + "syncing\nsee the log\n", "KeyError: 'x' ... see the log"),
    "handled": (PYTHON + "working\n" * 20 + "no space left", "no space left"),
    "java": ("Caused by: a.Bad: x\n\tat a.B.c(B.java:1)\n\t... 3 more\n", "Caused by: a.Bad: x"),
    "node": ("TypeError: x\n    at f (t.js:1:1)\n\nNode.js v22.1.0\n", "TypeError: x"),
    "r": ("Error in g() : x\nCalls: f -> g\nExecution halted\n", "Error in g() : x"),
    "rust": ("panicked at t.rs:1:1:\nbad\nnote: run with `RUST_BACKTRACE=1` to", "bad"),
    "julia": ("ERROR: x\nStacktrace:\n [1] f()\n   @ Main t.jl:1\n", "ERROR: x"),
    "go": ("panic: x\n\ngoroutine 1 [running]:\nmain.main()\n\tt.go:4\n", "panic: x ... t.go:4"),
}


@pytest.mark.parametrize(("output", "line"), CASES.values(), ids=CASES)
def test_the_error_is_found(tmp_path: Path, output: str, line: str) -> None:
    (tmp_path / "stderr").write_text(output)
    assert choose_error_line(read_last_lines(f"{tmp_path}/stderr")) == line
