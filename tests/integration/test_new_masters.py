"""New masters of a cluster whose authority is an intermediate CA of the operator."""

import ssl
from contextlib import closing
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.company_ca import ROOT, Ca
from trimast.auth.authority import key_to_pem

pytestmark = pytest.mark.long


def test_the_files_of_a_job_survive_the_first_master_as_soon_as_others_have_joined(
    tmp_path: Path,
) -> None:
    ca = Ca("ours", Ca("policy", ROOT, days=200), days=200)
    chain, key, data = tmp_path / "chain.pem", tmp_path / "key.pem", tmp_path / "data"
    chain.write_bytes(ca.chain)
    key.write_bytes(key_to_pem(ca.key))
    data.write_text("it has survived")
    with closing(JoinedCluster(tmp_path)) as cluster:
        cluster.set_up("init", "--ca-cert", str(chain), "--ca-key", str(key))
        cluster.run("submit", "--name", "waits", "--file", str(data), "--", "cat", "data")
        for _ in range(2):
            cluster.set_up("join", cluster.token("master"))
        token = cluster.token("agent")
        only_root = ssl.create_default_context(cadata=ROOT.pem.decode())
        only_root.verify_flags &= ~ssl.VERIFY_X509_STRICT  # The test's root has no key usage.
        for machine in cluster.machines:
            with urlopen(f"https://{cluster.address(machine)}:5050/ready", context=only_root):
                pass
        cluster.kill(cluster.machines[0])
        cluster.set_up("join", token)
        cluster.run("job", "wait", "waits")
        assert "it has survived" in cluster.run("job", "logs", "waits")
