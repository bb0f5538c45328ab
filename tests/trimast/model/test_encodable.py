"""Values that cannot be serialized are found before they are stored."""

import pytest

from trimast.model.encodable import validate_storable


@pytest.mark.parametrize(("extreme", "beyond"), [(-(2**63), -(2**63) - 1), (2**64 - 1, 2**64)])
def test_an_integer_must_fit_into_64_bits(extreme: int, beyond: int) -> None:
    assert validate_storable([extreme]) is None
    assert validate_storable([extreme, beyond]) == "[1] does not fit into 64 bits"
