"""A cluster works with the lowest versions that pyproject.toml allows."""

import json
import subprocess
import sys
import tomllib
from contextlib import closing
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.version import Version

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster, response_to
from tests.harness.sources import ROOT

PYTHON = Path(sys.prefix, "lowest", "bin", "python")
pytestmark = [
    pytest.mark.skipif(not PYTHON.exists(), reason="`make test-rest` installs these versions"),
    pytest.mark.timeout(300),
]


def test_each_dependency_has_its_lower_bound():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    lines = [*project["dependencies"], *project["optional-dependencies"]["results"]]
    bounds = {
        requirement.name: Version(specifier.version)
        for requirement in map(Requirement, lines)
        for specifier in requirement.specifier
        if specifier.operator in (">=", "==")
    }
    program = "import sys, importlib.metadata as m; print(*map(m.version, sys.argv[1:]))"
    versions = subprocess.check_output([PYTHON, "-c", program, *bounds], text=True).split()
    assert dict(zip(bounds, map(Version, versions), strict=True)) == bounds
    assert len(bounds) == len(lines)


def test_a_cluster_with_certificates_survives_its_leader(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "executable", str(PYTHON))
    monkeypatch.chdir(tmp_path)
    with closing(JoinedCluster(tmp_path / "cluster")) as cluster:
        for_masters, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        for token in (for_masters, for_masters, for_agents):
            cluster.set_up("join", token)
        cluster.log_in("ann", "admin")
        cluster.run("submit", "--name", "tick", "--cron", "0 3 * * *", "--", "true", user="ann")
        cluster.restart_leader()
        assert cluster.run("run", "--", "echo", "42", user="ann") == "42\n"
        assert "tick" in [
            job["name"] for job in json.loads(cluster.run("jobs", "--json", user="ann"))
        ]
        cluster.run("backup", "--out", str(tmp_path / "backup"), user="ann")
        for kind, machine, port in (("master", 0, 5050), ("agent", 3, 5051)):
            address = cluster.address(cluster.machines[machine])
            status, metrics = response_to(cluster, "ann", f"{kind} {address}:{port} /metrics")
            assert (status, f"trimast_{kind}_" in metrics) == (200, True)


def test_the_demo_runs(tmp_path):
    command = [PYTHON, "-P", "-m", "trimast.cli", "demo"]
    demo = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert demo.returncode == 0, demo.stdout + demo.stderr
