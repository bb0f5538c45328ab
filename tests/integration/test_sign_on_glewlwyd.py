"""Single sign-on at Debian's Glewlwyd, with https, a client secret and addresses as names."""

import json
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import RECOVERY_KEY, JoinedCluster
from tests.harness.programs.glewlwyd import CLIENT_SECRET, Glewlwyd, needs_glewlwyd, sign_on

pytestmark = [needs_glewlwyd, pytest.mark.long, pytest.mark.timeout(400)]


def list_roles(cluster: JoinedCluster, user: str) -> list[str]:
    return [
        row["roles"] for row in json.loads(cluster.run("access", "--json")) if row["id"] == user
    ]


def test_a_login_is_renewed_by_another_leader_and_after_a_restore(tmp_path: Path) -> None:
    with closing(Glewlwyd(tmp_path)) as provider, closing(JoinedCluster(tmp_path)) as cluster:
        provider.set_up()
        cluster.variables["SSL_CERT_FILE"] = str(tmp_path / "ca.pem")
        [key] = RECOVERY_KEY.findall(cluster.set_up("init", "--cluster", "prod"))
        (tmp_path / "key").write_text(key)
        for _ in range(2):
            cluster.set_up("join", cluster.token("master"))
        (tmp_path / "secret").write_text(CLIENT_SECRET)
        settings = (
            *("auth", "sso", "set", "--issuer", provider.issuer, "--client-id", "trimast"),
            *("--name-claim", "email", "--domain", "example.org"),
        )
        assert "--client-secret-file" in cluster.run(*settings, code=2)
        cluster.run(*settings, "--client-secret-file", str(tmp_path / "secret"))
        for group in ("vision", "nlp", "bio"):
            cluster.run("grant", f"@{group}", "developer", "--roles", group)

        provider.add_user("guest", email="eva@other.org", verified="true", groups=["vision"])
        assert "is not an address in example.org" in sign_on(cluster, provider, "guest")
        provider.add_user("new", email="eva@example.org", verified="false", groups=["vision"])
        assert "that the provider has verified" in sign_on(cluster, provider, "new")
        eva = {"email": "Eva@example.org", "verified": "true"}
        provider.add_user("staff", **eva, groups=["vision", "nlp"])
        assert "logged in to prod as eva" in sign_on(cluster, provider, "staff")
        assert list_roles(cluster, "eva") == ["nlp, vision"]

        login = tmp_path / "users/staff/prod"
        leader = cluster.leader()
        cluster.kill(leader)
        cluster.run("jobs")
        provider.change_user("staff", **eva, groups=["bio"])
        cluster.let_expire(login)
        cluster.run("submit", "--role", "bio", "--", "true", user="staff")
        assert list_roles(cluster, "eva") == ["bio"]

        backup = str(tmp_path / "backup")
        cluster.run("backup", "--out", backup)
        for machine in set(cluster.machines) - {leader}:
            cluster.kill(machine)
        cluster.set_up("init", "--restore", backup, "--key-file", str(tmp_path / "key"))
        provider.change_user("staff", **eva, groups=["nlp"])
        renewal = ("login", "--address", cluster.address(cluster.machines[-1]))
        cluster.run(*renewal, user="staff")
        assert list_roles(cluster, "eva") == ["nlp"]

        provider.change_user("staff", **eva, groups=["alumni"])
        assert "none of your groups (alumni)" in cluster.run(*renewal, user="staff", code=1)
