"""A job needs a newer command version only if it uses a field of that version."""

from typing import Annotated

from trimast.model.jobs.additions import Since, find_required_version
from trimast.model.value import Value


class Options(Value):
    nice: Annotated[int, Since(2)] = 0


def test_an_added_field_counts_only_if_it_is_set() -> None:
    assert find_required_version(Options()) == 1
    assert find_required_version(Options(nice=5)) == 2
    assert find_required_version((Options(), Options(nice=5))) == 2
