from ipaddress import ip_address, ip_network

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.oid import ExtendedKeyUsageOID

from tests.harness.company_ca import NOW, ROOT, Ca, new_authority
from trimast.auth.authority import Authority, NoAuthority, Seal, is_generated, key_to_pem, new_key
from trimast.auth.intermediate import _check_handshake, import_authority
from trimast.master.auth.certificates import Signer
from trimast.model.identity import Identity, IdentityKind

M1 = Identity("blue", IdentityKind.MASTER, "m1")


def test_the_root_verifies_certificates_but_only_the_intermediate_is_trusted() -> None:
    policy = Ca("policy", ROOT, days=20)
    ours = Ca("ours", policy, key=rsa.generate_private_key(65537, 2048))
    made = import_authority("blue", policy.chain + ours.pem, key_to_pem(ours.key), now=NOW)
    authority = Authority.load(made.certificate_pem, made.key_pem)
    assert authority.certificate_pem == ours.pem
    issued = authority.issue(M1, now=NOW, days=90)
    leaf, *rest = x509.load_pem_x509_certificates(issued.certificate_pem)
    assert rest == [ours.certificate, policy.certificate]
    assert leaf.not_valid_after_utc == policy.certificate.not_valid_after_utc
    _check_handshake("blue", issued, ROOT.certificate)
    for other in (ROOT, policy, Ca("sibling", policy)):
        with pytest.raises(NoAuthority, match="TLS rejects"):
            _check_handshake("blue", other.imported().issue(M1, now=NOW, days=1), ours.certificate)


@pytest.mark.parametrize(
    ("ca", "message"),
    [
        (Ca("x", ROOT, is_ca=False), "is not a CA"),
        (Ca("x", ROOT, days=-1), "expired at"),
        (Ca("x", Ca("old", days=-1)), "'CN=old' expired at"),
        (Ca("x", Ca("short", path_length=0)), "path length constraint exceeded"),
        (Ca("x", ROOT, x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])), "purpose"),
        (Ca("x", ROOT, x509.NameConstraints([x509.DNSName("example.org")], None)), "subtree"),
    ],
)
def test_an_unusable_ca_is_refused_with_the_reason(ca: Ca, message: str) -> None:
    with pytest.raises(NoAuthority, match=message):
        ca.imported()


def test_wrong_files_are_refused_with_the_reason() -> None:
    ca = Ca("ours", ROOT)
    encrypted = ca.key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"secret"),
    )
    for chain, key, message in (
        (ca.pem, encrypted, "is encrypted"),
        (ca.pem, key_to_pem(new_key()), "does not match"),
        (ca.pem, ca.pem, "no private key"),
        (b"", key_to_pem(ca.key), "no valid certificate"),
        (ca.pem + Ca("stranger").pem, key_to_pem(ca.key), "is not the issuer"),
    ):
        with pytest.raises(NoAuthority, match=message):
            import_authority("blue", chain, key, now=NOW)


def test_hosts_that_the_constraints_forbid_are_left_out() -> None:
    permitted = [x509.DNSName("trimast"), x509.DNSName("example.org")]
    constraints = x509.NameConstraints(permitted, [x509.IPAddress(ip_network("10.0.0.0/8"))])
    hosts = ["m1.example.org", "notexample.org", "10.0.0.1", "[fd00::1]", "0.0.0.0", ""]
    assert Ca("ours", ROOT, constraints).imported().select_host_names(hosts) == [
        x509.DNSName("m1.example.org"),
        x509.IPAddress(ip_address("fd00::1")),
    ]


def test_a_rotation_replaces_the_ca_of_the_operator_only_on_request() -> None:
    signer, ca = Signer("blue", lambda: Seal(b"k" * 32)), Ca("ours", ROOT)
    request = ca.chain, key_to_pem(ca.key)
    current = signer.next_authority(new_authority("prod", signer.seal), request)
    assert current.certificate_pem == ca.pem
    with pytest.raises(NoAuthority, match="uses your own CA"):
        signer.next_authority(current, None)
    with pytest.raises(NoAuthority, match="uses this CA already"):
        signer.next_authority(current, request)
    generated = signer.next_authority(current, None, generate=True)
    assert is_generated(generated.certificate_pem)
