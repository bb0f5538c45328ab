"""Unusable certificate files are named at the start, and revoked certificates refused."""

import asyncio
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from tests.harness.conditions import until
from tests.harness.replication import certificates
from tests.harness.replication.certificates import (
    BLUE,
    OTHER_BLUE,
    early,
    expired,
    files,
    good_tls,
    issued,
    master,
)
from tests.harness.replication.network import Client, User, config, link
from tests.harness.replication.real_cluster import free_ports
from trimast.auth.authority import Authority, Issued
from trimast.auth.identity_directory import TlsFilesRefused
from trimast.model.identity import Identity, IdentityKind
from trimast.replication.transport.network import Network
from trimast.replication.transport.tls import LinkTls

RED = Authority.create("red", now=certificates.NOW, days=10)


@pytest.mark.parametrize(
    ("shown", "ca_pem", "words"),
    [
        (expired(master("a")), BLUE.certificate_pem, r"cert\.pem expired at 2"),
        (early(master("a")), BLUE.certificate_pem, r"cert\.pem is valid from 2"),
        (issued(master("b")), BLUE.certificate_pem, "belongs to trimast://blue/master/b"),
        (issued(master("a", "red"), RED), RED.certificate_pem, "belongs to trimast://red/master/a"),
        (
            issued(Identity("blue", IdentityKind.AGENT, "a")),
            BLUE.certificate_pem,
            "this is trimast://blue/master/a",
        ),
        (issued(master("a"), OTHER_BLUE), BLUE.certificate_pem, r"not issued by .*ca\.pem"),
        (
            certificates.with_key_of(issued(master("a")), issued(master("a"))),
            BLUE.certificate_pem,
            r"key\.pem is not the key of .*cert\.pem",
        ),
        (issued(master("a")), b"nothing", r"ca\.pem is not a PEM certificate"),
        (Issued(b"nothing", b""), BLUE.certificate_pem, r"cert\.pem is not a PEM certificate"),
        (
            Issued(issued(master("a")).certificate_pem, b"nothing"),
            BLUE.certificate_pem,
            r"key\.pem is not a PEM key",
        ),
        (Issued(BLUE.certificate_pem, BLUE.key_pem), BLUE.certificate_pem, "belongs to no member"),
    ],
)
def test_unusable_files_are_named_at_the_start(
    tmp_path: Path, shown: Issued, ca_pem: bytes, words: str
) -> None:
    with pytest.raises(TlsFilesRefused, match=words):
        LinkTls(files(tmp_path, shown, ca_pem), cluster_id="blue", replica_id="a")


@pytest.mark.parametrize("name", ["ca.pem", "cert.pem", "key.pem"])
def test_a_missing_file_is_named_at_the_start(tmp_path: Path, name: str) -> None:
    tls_files = files(tmp_path, issued(master("a")))
    (tmp_path / name).unlink()
    with pytest.raises(TlsFilesRefused, match=f"{name} cannot be read: No such file"):
        LinkTls(tls_files, cluster_id="blue", replica_id="a")


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o660])
def test_a_key_that_others_may_read_is_refused(tmp_path: Path, mode: int) -> None:
    tls_files = files(tmp_path, issued(master("a")))
    tls_files.key.chmod(mode)
    with pytest.raises(TlsFilesRefused, match=r"key\.pem is readable by other users .* chmod 600"):
        LinkTls(tls_files, cluster_id="blue", replica_id="a")


def test_an_expired_authority_is_named_at_the_start(tmp_path: Path) -> None:
    then = datetime.now(UTC) - timedelta(days=20)
    old = Authority.create("blue", now=then, days=10)
    shown = old.issue(master("a"), now=then, days=100)
    with pytest.raises(TlsFilesRefused, match="expired"):
        LinkTls(files(tmp_path, shown, old.certificate_pem), cluster_id="blue", replica_id="a")


def test_a_revoked_replica_is_disconnected_at_once(tmp_path: Path) -> None:
    async def main() -> None:
        ports = dict(zip("ab", free_ports(2), strict=True))
        revoked: set[bytes] = set()
        own = replace(files(tmp_path / "b", issued(master("b"))), is_revoked=revoked.__contains__)
        tls, user = LinkTls(own, cluster_id="blue", replica_id="b"), User()
        net = Network(config("b", ports), user, random=Random(), observer=user, tls=tls)
        net.start()
        async with link("a", ports, good_tls(tmp_path, "a")):
            await until(lambda: user.events == [("opened", "a")])
            net.close_revoked()
            assert user.events == [("opened", "a")], "nobody was revoked"
            certificate = (tmp_path / "a" / "cert.pem").read_text("ascii")
            revoked.add(ssl.PEM_cert_to_DER_cert(certificate))
            net.close_revoked()
            await until(lambda: "tls_wrong_identity" in user.rejected)
            assert [event[0] for event in user.events] == ["opened", "closed"]
        await net.close()

    asyncio.run(main())


def test_a_replica_that_is_revoked_before_its_hello_gets_no_session(tmp_path: Path) -> None:
    checked: list[bytes] = []
    revoked: set[bytes] = set()

    def is_revoked(certificate: bytes) -> bool:
        checked.append(certificate)
        return certificate in revoked

    own_files = replace(files(tmp_path / "b", issued(master("b"))), is_revoked=is_revoked)
    tls = LinkTls(own_files, cluster_id="blue", replica_id="b")
    peer_files = files(tmp_path / "a", issued(master("a")))
    context = ssl.create_default_context(cafile=peer_files.ca)
    context.check_hostname = False
    context.load_cert_chain(peer_files.certificate, peer_files.key)

    async def main() -> None:
        ports = dict(zip("ab", free_ports(2), strict=True))
        user = User()
        settings = config("b", ports, handshake_timeout_ms=60_000)
        net = Network(settings, user, random=Random(), observer=user, tls=tls)
        net.start()
        peer = Client(*await asyncio.open_connection("127.0.0.1", ports["b"], ssl=context))
        try:
            await until(lambda: bool(checked))
            revoked.update(checked)
            net.close_revoked()
            peer.say_hello()
            with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
                await peer.read()
            assert user.events == []
        finally:
            peer.reset()
            await net.close()

    asyncio.run(main())
