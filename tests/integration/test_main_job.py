"""The way from an installed wheel to a result, with each part in the form that production has."""

import json
import os
import sys
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.clients.python_projects import publish
from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.conditions import eventually
from tests.harness.programs.glewlwyd import CLIENT_SECRET, Glewlwyd, needs_glewlwyd, sign_on

SYSTEM_PYTHON = Path("/usr/bin/python3")
PROGRAM = """
import os, sys, time
import beta

directory, number = sys.argv[1:]
with open(f"{directory}/starts", "a") as starts:
    print(number, file=starts)
while not os.path.exists(f"{directory}/gate"):
    time.sleep(0.05)
with open("result.json", "w") as result:
    result.write(f'{{"beta": "v{beta.VERSION}"}}')
"""

pytestmark = [
    needs_glewlwyd,
    pytest.mark.skipif(not SYSTEM_PYTHON.exists(), reason=f"needs {SYSTEM_PYTHON}"),
    pytest.mark.long,
    pytest.mark.timeout(400),
]


def test_a_job_with_requirements_of_a_user_who_has_signed_on_survives_its_leader(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    publish(tmp_path / "index", "beta", "2.0")
    for name in list(os.environ):
        if name.startswith(("UV_", "PIP_", "CONDA_", "VIRTUAL_ENV")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("UV_DEFAULT_INDEX", (tmp_path / "index").as_uri())
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    monkeypatch.setenv("PATH", f"{SYSTEM_PYTHON.parent}:{Path(sys.executable).parent}")
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    (tmp_path / "secret").write_text(CLIENT_SECRET)
    starts = tmp_path / "starts"
    starts.touch()

    with closing(Glewlwyd(tmp_path)) as provider, closing(JoinedCluster(tmp_path)) as cluster:
        cluster.agent_settings["resources"] = "cpus:2;mem:2048"
        cluster.set_up("init", "--cluster", "prod")
        for kind in ("master", "master", "agent"):
            cluster.set_up("join", cluster.token(kind))

        provider.set_up()
        provider.add_user("eva", email="eva@example.org", verified="true", groups=["vision"])
        cluster.run(
            *("auth", "sso", "set", "--issuer", provider.issuer, "--client-id", "trimast"),
            *("--name-claim", "email", "--domain", "example.org"),
            *("--client-secret-file", str(tmp_path / "secret")),
        )
        cluster.run("grant", "@vision", "developer", "--roles", "vision")
        assert "logged in to prod as eva" in sign_on(cluster, provider, "eva")

        cluster.run(
            *("submit", "--name", "main", "--count", "3", "--cpus", "1"),
            *("--requirements", "beta>=2"),
            *("--", "python3", "-c", PROGRAM, str(tmp_path), "{}"),
            user="eva",
        )
        # The agent has room for two instances, so the next leader must start the third.
        assert eventually(lambda: len(starts.read_text().split()) == 2, within_s=120)
        cluster.kill(cluster.leader())
        (tmp_path / "gate").touch()

        rows = json.loads(cluster.run("job", "results", "main", "--wait", "--json", user="eva"))
        assert [row["beta"] for row in rows] == ["v2.0"] * 3
        assert sorted(starts.read_text().split()) == ["0", "1", "2"]
