"""Certificates that masters sign, for keys that the other side has proved to have."""

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from tests.harness.company_ca import new_authority
from trimast.auth.authority import KEY_BYTES, Seal, new_key
from trimast.auth.certificates import facts_of, is_issued_by, key_digest
from trimast.auth.identity_directory import TlsFilesRefused
from trimast.master.auth.certificates import BadSigningRequest, Signer, SigningRequest
from trimast.model.identity import IdentityKind
from trimast.net.client.enrollment import request_for

SEAL = Seal(b"k" * KEY_BYTES)


def test_a_certificate_is_for_the_key_and_the_name_that_the_cluster_gives() -> None:
    key, signer = new_key(), Signer("prod", lambda: SEAL)
    authority = new_authority("prod", signer.seal)
    request = SigningRequest(request_for(key))
    pem = signer.certify(authority, IdentityKind.AGENT, "S7", request)
    certificate = x509.load_pem_x509_certificate(pem)
    assert str(facts_of(certificate).identity) == "trimast://prod/agent/S7"
    assert key_digest(certificate.public_key()) == request.key_digest
    assert is_issued_by(certificate, x509.load_pem_x509_certificate(authority.certificate_pem))


def test_a_master_with_another_registry_key_cannot_sign() -> None:
    authority = new_authority("prod", SEAL)
    request = SigningRequest(request_for(new_key()))
    other = Signer("prod", lambda: Seal(b"o" * KEY_BYTES))
    with pytest.raises(TlsFilesRefused):
        other.certify(authority, IdentityKind.AGENT, "S7", request)


def test_a_request_must_be_signed_with_its_own_key() -> None:
    der = x509.load_pem_x509_csr(request_for(new_key()).encode()).public_bytes(Encoding.DER)
    forged = x509.load_der_x509_csr(der[:-1] + bytes([der[-1] ^ 1])).public_bytes(Encoding.PEM)
    for text in (forged.decode(), "", "-----BEGIN CERTIFICATE REQUEST-----"):
        with pytest.raises(BadSigningRequest, match="signing request"):
            SigningRequest(text)
