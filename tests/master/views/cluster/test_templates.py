"""A template must still lead to the cluster when the next master has been replaced."""

import pytest

from trimast.master.registry.access.auth_state import AccessState
from trimast.master.views.cluster.templates import find_stale_templates, validate_successors
from trimast.model.access import TemplateTerms, TokenRecord
from trimast.model.identity import IdentityKind

FIRST = ("10.0.0.1:5050", "10.0.0.2:5050", "10.0.0.3:5050")


def access_with(*templates: tuple[str, ...]) -> AccessState:
    access = AccessState()
    access.retired_hosts = {f"m{number}": f"10.0.0.{number}" for number in (1, 2, 3)}
    for number, addresses in enumerate(templates):
        terms = TemplateTerms(b"key", addresses=addresses)
        token = TokenRecord(bytes([number]), IdentityKind.MASTER, "", 9, 1 << 60, template=terms)
        access.put_token(token, 0)
    return access


@pytest.mark.parametrize(
    ("masters", "risks", "may_stop"),
    [
        ((1, 2, 3), [], True),
        ((4, 2, 3), [False], True),
        ((4, 5, 3), [True], False),
        ((4, 5, 6), [True], True),
    ],
)
def test_the_last_master_of_a_template_must_not_stop(masters, risks, may_stop) -> None:
    access = access_with(FIRST)
    hosts = {f"10.0.0.{number}" for number in masters}
    assert [template.is_at_risk for template in find_stale_templates(access, hosts)] == risks
    assert (validate_successors(access, hosts) is None) == may_stop


def test_a_name_outlasts_all_masters() -> None:
    hosts = {"10.0.0.3", "10.0.0.4", "10.0.0.5"}
    assert validate_successors(access_with(FIRST, ("masters.example.org:5050",)), hosts) is None
    [template] = find_stale_templates(access_with((*FIRST, "masters.example.org:5050")), hosts)
    assert not template.is_at_risk
