"""The certificates of a new cluster, and the entries of its registry."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from msgspec import msgpack

from trimast.auth.bootstrap import bootstrap_identities
from trimast.auth.certificates import key_digest
from trimast.auth.identity_directory import FOUNDING_FILE
from trimast.auth.own_identity import OwnIdentity
from trimast.model.access import InitialAccess, Level

WHERE = {
    name: {"raft": f"{name}:5053", "grpc": f"{name}:5052", "http": f"{name}:5050"}
    for name in ("m1", "m2", "m3")
}


def test_masters_and_clients_have_certificates_that_the_registry_will_know(tmp_path: Path) -> None:
    masters = {name: (tmp_path / name, WHERE[name]) for name in WHERE}
    levels = {"alice": Level.ADMIN, "vera": Level.VIEWER}
    clients = {name: (tmp_path / name, level) for name, level in levels.items()}
    expiry = datetime.now(UTC) + timedelta(days=100)
    token = bootstrap_identities("prod", masters, clients, days=100, token_expiry=expiry)
    access = msgpack.decode((tmp_path / "m2" / FOUNDING_FILE).read_bytes(), type=InitialAccess)
    keys = {each.name: list(each.keys) for each in access.identities}
    for name in (*masters, *clients):
        own = OwnIdentity(tmp_path / name)
        assert own.identity.name == name
        assert keys[name] == [key_digest(own.public_key)]
    assert (access.admin, access.viewers) == ("alice", ("vera",))
    assert [each.digest for each in access.tokens] == [token.digest]
    assert token.addresses == ("m1:5050", "m2:5050", "m3:5050")


def test_clients_that_cannot_renew_have_certificates_for_as_long_as_asked(tmp_path: Path) -> None:
    for days, expected in ((None, 30), (400, 400)):
        directory = tmp_path / str(days)
        bootstrap_identities(
            "prod",
            {"m1": (directory / "m1", WHERE["m1"])},
            {"a": (directory, Level.ADMIN)},
            days=days,
        )
        left = OwnIdentity(directory).facts.not_after - datetime.now(UTC)
        assert timedelta(days=expected) - left < timedelta(minutes=5)


def test_one_name_is_valid_for_masters_and_agents(tmp_path: Path) -> None:
    """For Prometheus, which expects one name of all targets."""
    bootstrap_identities(
        "prod", {"m1": (tmp_path / "m1", WHERE["m1"])}, {"a": (tmp_path / "a", Level.ADMIN)}
    )
    certificate = x509.load_pem_x509_certificate((tmp_path / "m1" / "cert.pem").read_bytes())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert "member.trimast" in names.get_values_for_type(x509.DNSName)
