"""The names in `uses` become variables."""

import pytest

from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.uses import ServiceUse, add_addresses, list_dependent_variables

DB = ServiceUse("db")


@pytest.mark.parametrize(
    ("name", "variable"), [("shop-db", "SHOP_DB_HOST"), ("ann/db", "DB_HOST"), ("3d", "_3D_HOST")]
)
def test_a_name_becomes_a_variable_that_a_shell_can_read(name: str, variable: str) -> None:
    assert ServiceUse(name).variables[0] == variable


def test_addresses_replace_the_values_from_home_and_only_their_own_references() -> None:
    environment = [("DB_HOST", "laptop"), ("URL", "${DB_HOST}:${DB_PORT}/${HOME}"), ("A", "${B}")]
    assert dict(add_addresses(environment, {DB: ("10.0.0.1", 7)})) == {
        "DB_HOST": "10.0.0.1",
        "DB_PORT": "7",
        "URL": "10.0.0.1:7/${HOME}",
        "A": "${B}",
    }
    assert list_dependent_variables([DB], environment) == ["DB_HOST", "DB_PORT", "URL"]


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"uses": ["a-b", "a_b"]}, "uses: a-b and a_b would both set A_B_HOST"),
        ({"uses": ["ann/"]}, "uses: each must be the name of a service"),
        ({"uses": ["db"], "network": "none"}, "uses: cannot be combined with the network `none`"),
    ],
)
def test_an_impossible_use_is_refused(fields: dict[str, object], error: str) -> None:
    with pytest.raises(ValueError, match=error):
        job_from_fields({"command": "true", **fields})
