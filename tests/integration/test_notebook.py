"""The first hour of a scientist: a notebook, run by a real Jupyter kernel.

NOTEBOOK_PYTHON chooses its Python, which needs Trimast, ipykernel, numpy and pandas. Run it with
`-s` to see how long each cell takes.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterable
from datetime import datetime
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

import pytest

from trimast.local.lifecycle import bring_down

pytestmark = pytest.mark.skipif(not find_spec("nbclient"), reason="needs make test-notebook")

PYTHON: Final = os.environ.get("NOTEBOOK_PYTHON", sys.executable)
CELLS: Final = {
    "start a cluster": "!trimast up",
    "define a function": """
import numpy as np
import pandas as pd
import trimast.jobs

rates = np.linspace(0.1, 5, 300)

def simulate(rate):
    return np.random.default_rng(0).poisson(rate, 100_000).mean()
""",
    "map it over 300 parameters": "means = trimast.jobs.map(simulate, rates)",
    "the same while the leader dies": """
found = {}
for rate, mean in trimast.jobs.as_completed(simulate, rates):
    if not found:
        !trimast kill-leader
    found[rate] = mean
""",
    "make a table": """
table = pd.DataFrame({"rate": rates, "mean": means, "again": [found[rate] for rate in rates]})
assert (table["mean"] == table["again"]).all()
assert np.allclose(table["mean"], table["rate"], atol=0.1)
table.describe()
""",
    "run a program": """
job = trimast.jobs.submit("echo {} > $MESOS_SANDBOX/orbit.txt", items=rates[:3])
job.wait()
sorted(job.files("orbit.txt").items())
""",
    "read the error of a call": """
try:
    trimast.jobs.map(lambda rate: 1 / rate, [1, 0])
except ZeroDivisionError as error:
    print(error.__cause__)
""",
}


@pytest.mark.long
def test_a_notebook_uses_a_local_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{Path(PYTHON).parent}:{os.environ['PATH']}")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.delenv("TRIMAST_MASTERS", raising=False)
    kernel = {"argv": [PYTHON, "-m", "ipykernel_launcher", "-f", "{connection_file}"]}
    (tmp_path / "kernels" / "chosen").mkdir(parents=True)
    (tmp_path / "kernels" / "chosen" / "kernel.json").write_text(
        json.dumps({**kernel, "display_name": "chosen", "language": "python"})
    )
    monkeypatch.setenv("JUPYTER_PATH", str(tmp_path))
    notebook = tmp_path / "first.ipynb"
    notebook.write_text(json.dumps(a_notebook(CELLS.values())))
    execute = "from nbclient.cli import main; main()"
    options = ("--inplace", "--timeout=100", "--kernel_name=chosen")
    try:
        subprocess.run([sys.executable, "-c", execute, *options, notebook], check=True)
    finally:
        if (tmp_path / "trimast").exists():
            bring_down(tmp_path / "trimast")
    cells = dict(zip(CELLS, json.loads(notebook.read_text())["cells"], strict=True))
    times = [f"{_seconds(cell):6.1f} s  {title}\n" for title, cell in cells.items()]
    sys.stdout.writelines(times)
    shown = {title: _output_of(cell) for title, cell in cells.items()}
    assert "3 masters and 1 agent " in shown["start a cluster"]
    assert "300 of 300" in shown["map it over 300 parameters"]
    assert "and was killed" in shown["the same while the leader dies"]
    assert "std" in shown["make a table"]
    assert "(0, b'0.1\\n')" in shown["run a program"]
    assert "ZeroDivisionError" in shown["read the error of a call"]


def a_notebook(sources: Iterable[str]) -> dict[str, Any]:
    empty: dict[str, Any] = {
        "cell_type": "code",
        "metadata": {},
        "outputs": [],
        "execution_count": None,
    }
    cells = [
        {**empty, "id": str(number), "source": source.strip()}
        for number, source in enumerate(sources)
    ]
    return {"nbformat": 4, "nbformat_minor": 5, "metadata": {}, "cells": cells}


def _output_of(cell: Any) -> str:
    """All that is shown below the cell."""
    texts = [output.get("text") or output["data"]["text/plain"] for output in cell["outputs"]]
    return "".join(line for text in texts for line in text)


def _seconds(cell: Any) -> float:
    times = cell["metadata"]["execution"]
    begin, end = (times[name] for name in ("iopub.execute_input", "shell.execute_reply"))
    return (datetime.fromisoformat(end) - datetime.fromisoformat(begin)).total_seconds()
