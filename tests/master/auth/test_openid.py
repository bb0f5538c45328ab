"""Only a current ID token of our provider, for our client, is accepted."""

import jwt
import pytest
from jwt.algorithms import ECAlgorithm

from tests.harness.registry.access_commands import PROVIDER
from trimast.auth.authority import new_key
from trimast.master.auth.openid import SignOnRefused, verify_id_token

PRIVATE_KEY = new_key()
KEY = jwt.PyJWK(ECAlgorithm.to_jwk(PRIVATE_KEY, as_dict=True))
OTHER_KEY = jwt.PyJWK(ECAlgorithm.to_jwk(new_key(), as_dict=True))
SHARED_KEY = jwt.PyJWK({"kty": "oct", "k": "x" * 64})
KEYS = {"keys": [ECAlgorithm.to_jwk(PRIVATE_KEY.public_key(), as_dict=True)]}
CLAIMS = {"iss": PROVIDER.issuer, "aud": "trimast", "sub": "s1", "exp": 2**32, "nonce": "ours"}


def sign(**changes: object) -> str:
    return jwt.encode(CLAIMS | changes, KEY, "ES256")


def test_a_valid_token_is_accepted() -> None:
    assert verify_id_token(sign(), KEYS, PROVIDER, "ours") == CLAIMS


def test_each_invalid_token_has_its_own_error() -> None:
    errors = {
        sign(exp=1): "has expired",
        sign(aud="wiki"): "another client",
        sign(aud=["wiki", "trimast"], azp="wiki"): "another client",
        sign(iss="https://other.example"): "another issuer",
        sign(nonce="theirs"): "another sign-on",
        jwt.encode(CLAIMS, OTHER_KEY, "ES256"): "not signed",
        jwt.encode(CLAIMS, SHARED_KEY, "HS256"): "is invalid",
        f"eyJhbGciOiJub25lIn0.{sign().split('.')[1]}.": "is invalid",
    }
    for token, error in errors.items():
        with pytest.raises(SignOnRefused, match=error):
            verify_id_token(token, KEYS, PROVIDER, "ours")
