"""Certificates that clients show."""

from datetime import datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from tests.harness.certificates import NOW, Known, authority, issued
from trimast.auth.authority import Authority
from trimast.auth.identification import Identifier, _parse
from trimast.auth.principal import Principal, Unidentified
from trimast.model.access import FULL_ACCESS, Grant, Level
from trimast.model.identity import IdentityKind

ALICE = Grant(Level.DEVELOPER)


def identifier(known: Known, now: datetime = NOW) -> Identifier:
    return Identifier("blue", known, now=lambda: now)


def test_a_known_certificate_names_the_principal() -> None:
    known = Known()
    for kind, name, grant, found in (
        (IdentityKind.USER, "alice", ALICE, ALICE),
        (IdentityKind.USER, "bob", None, None),
        (IdentityKind.AGENT, "S7", None, None),
        (IdentityKind.MASTER, "m1", None, FULL_ACCESS),
    ):
        pem = known.add(kind, name, grant).certificate_pem
        der = x509.load_pem_x509_certificate(pem).public_bytes(Encoding.DER)
        for certificate in (pem, der):
            assert identifier(known).principal(certificate) == Principal(kind, name, found)


def test_others_are_refused_with_the_reason() -> None:
    known = Known()
    alice = known.add(IdentityKind.USER, "alice").certificate_pem
    stranger = issued(IdentityKind.USER, "alice", "red").certificate_pem
    mallory = issued(IdentityKind.USER, "mallory").certificate_pem
    later = NOW + timedelta(days=11)
    for certificate, now, why in (
        (stranger, NOW, "belongs to cluster red, and this is blue"),
        (mallory, NOW, "user mallory was revoked"),
        (alice, later, "the certificate of alice has expired"),
    ):
        with pytest.raises(Unidentified, match=why):
            identifier(known, now).principal(certificate)
    known.keys.clear()
    with pytest.raises(Unidentified, match="alice was revoked"):
        identifier(known).principal(alice)


def test_a_connection_ends_with_the_authority_of_its_certificate() -> None:
    old = authority("blue").certificate_pem
    new = Authority.create("blue", now=NOW, days=1).certificate_pem
    known = Known(authorities_pem=new + old)
    certificate = known.add(IdentityKind.USER, "alice").certificate_pem
    alice = identifier(known).principal(certificate)
    known.authorities_pem = new
    parsed = Identifier.parse(certificate)
    assert "has been replaced" in str(identifier(known).validate_connection(parsed, alice))


def test_an_open_connection_is_checked_without_the_cache() -> None:
    known = Known()
    parsed = Identifier.parse(known.add(IdentityKind.AGENT, "S7").certificate_pem)
    agent = identifier(known).authenticate(parsed)
    _parse.cache_clear()
    assert identifier(known).validate_connection(parsed, agent) is None
    assert _parse.cache_info().misses == 0
