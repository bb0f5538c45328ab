"""The directories in a result store."""

import pytest

from trimast.model.jobs.results import owner_directory


@pytest.mark.parametrize(
    ("owner", "directory"), [("ann", "ann"), ("", "_"), ("_", "=5f="), ("../a", "=2e=.=2f=a")]
)
def test_each_owner_has_a_separate_directory(owner: str, directory: str) -> None:
    assert owner_directory(owner) == directory
