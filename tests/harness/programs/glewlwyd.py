"""Runs Debian's Glewlwyd, an OpenID provider, with https, and acts as its people."""

import json
import shutil
import sqlite3
import ssl
import subprocess
import urllib.request
from contextlib import closing
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.company_ca import create_private_tls
from tests.harness.conditions import eventually
from tests.harness.replication.real_cluster import free_ports

SCHEMA = Path("/usr/share/dbconfig-common/data/glewlwyd/install/sqlite3")
PASSWORD = "password"
"""The schema gives this password to the user `admin`."""
CLIENT_SECRET = "glewlwyd-client-secret"
CONFIG = """\
port={port}
bind_address="127.0.0.1"
external_url="https://127.0.0.1:{port}"
api_prefix="api"
login_url="login.html"
log_mode="console"
log_level="INFO"
cookie_secure=1
admin_scope="g_admin"
profile_scope="g_profile"
user_module_path="/usr/lib/glewlwyd/user"
client_module_path="/usr/lib/glewlwyd/client"
user_auth_scheme_module_path="/usr/lib/glewlwyd/scheme"
plugin_module_path="/usr/lib/glewlwyd/plugin"
use_secure_connection=true
secure_connection_key_file="{directory}/host.pem"
secure_connection_pem_file="{directory}/host.pem"
hash_algorithm="SHA512"
database={{ type="sqlite3"; path="{directory}/glewlwyd.db"; }};
"""

needs_glewlwyd = pytest.mark.skipif(not shutil.which("glewlwyd"), reason="needs: make long-tools")


class Glewlwyd:
    """A provider with the confidential client `trimast`. Its authority is in `directory`/ca.pem."""

    def __init__(self, directory: Path) -> None:
        create_private_tls(directory)
        self._tls = ssl.create_default_context(cafile=directory / "ca.pem")
        [port] = free_ports(1)
        self._api = f"https://127.0.0.1:{port}/api"
        self.issuer = f"{self._api}/oidc"
        with closing(sqlite3.connect(directory / "glewlwyd.db")) as database:
            database.executescript(SCHEMA.read_text())
            database.execute(
                "UPDATE g_user_module_instance SET gumi_parameters = json_set(gumi_parameters,"
                " '$.data-format.groups', json(:list), '$.data-format.verified', json(:single))",
                {
                    "list": json.dumps({"multiple": True, "read": True, "write": True}),
                    "single": json.dumps({"multiple": False, "read": True, "write": True}),
                },
            )
            database.commit()
        config = directory / "glewlwyd.conf"
        config.write_text(CONFIG.format(port=port, directory=directory))
        self._process = subprocess.Popen(["glewlwyd", "--config-file", config])

    def close(self) -> None:
        with self._process:
            self._process.kill()

    def set_up(self) -> None:
        """Wait for the server, and create the provider and its client."""
        assert eventually(self._is_ready)
        key = rsa.generate_private_key(65537, 2048)
        private_pem = key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
        public_pem = key.public_key().public_bytes(
            serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
        )
        parameters = {
            "iss": self.issuer,
            "jwt-type": "rsa",
            "jwt-key-size": "256",
            "key": private_pem.decode(),
            "cert": public_pem.decode(),
            "jwks-show": True,
            "access-token-duration": 3600,  # Without this, userinfo refuses each token.
            "auth-type-code-enabled": True,
            "auth-type-refresh-enabled": True,
            "auth-type-device-enabled": True,
            "device-authorization-interval": 1,
            "allowed-scope": ["openid"],
            "email-claim": "mandatory",
            "claims": [
                {"name": "groups", "user-property": "groups", "mandatory": True},
                {"name": "email_verified", "user-property": "verified", "mandatory": True},
            ],
        }
        plugin = {"module": "oidc", "name": "oidc", "display_name": "", "parameters": parameters}
        client = {
            "client_id": "trimast",
            "confidential": True,
            "client_secret": CLIENT_SECRET,
            "token_endpoint_auth_method": ["client_secret_post"],
            "authorization_type": ["device_authorization", "refresh_token"],
        }
        admin = self._log_in("admin")
        _send(admin, "POST", f"{self._api}/mod/plugin/", plugin)
        _send(admin, "POST", f"{self._api}/client/", client)

    def add_user(self, name: str, **properties: object) -> None:
        user = {"username": name, "password": PASSWORD, "scope": ["openid", "g_profile"]}
        _send(self._log_in("admin"), "POST", f"{self._api}/user/", user | properties)

    def change_user(self, name: str, **properties: object) -> None:
        user = {"scope": ["openid", "g_profile"], **properties}
        _send(self._log_in("admin"), "PUT", f"{self._api}/user/{name}", user)

    def confirm(self, url: str, name: str) -> None:
        """Send the requests of the login page: password, consent, and the code."""
        user = self._log_in(name)
        _send(user, "PUT", f"{self._api}/auth/grant/trimast", {"scope": "openid"})
        with pytest.raises(urllib.request.HTTPError) as missing_page:
            user.open(f"{url}&g_continue", timeout=60)
        with missing_page.value as response:  # This server has no static files.
            assert "deviceComplete" in response.url

    def _is_ready(self) -> bool:
        assert self._process.poll() is None, "Glewlwyd has exited"
        try:
            self._log_in("admin")
        except OSError:
            return False
        return True

    def _log_in(self, name: str) -> urllib.request.OpenerDirector:
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}),
            urllib.request.HTTPSHandler(context=self._tls),
            urllib.request.HTTPCookieProcessor(),
        )
        _send(opener, "POST", f"{self._api}/auth/", {"username": name, "password": PASSWORD})
        return opener


def sign_on(cluster: JoinedCluster, provider: Glewlwyd, user: str) -> str:
    """Return the output of `trimast login`."""
    [address] = TOKEN.findall(cluster.run("auth", "sso", "show"))
    with cluster.begin("login", address, user=user) as login:
        try:
            assert login.stderr is not None
            line = login.stderr.readline()
            assert line.startswith("Open "), line
            provider.confirm(line.split()[1], user)
            return "".join(login.communicate())
        finally:
            login.kill()


def _send(opener: urllib.request.OpenerDirector, method: str, url: str, body: object) -> None:
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(url, json.dumps(body).encode(), headers, method=method)
    opener.open(request, timeout=60).close()
