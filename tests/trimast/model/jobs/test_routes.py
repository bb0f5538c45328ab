"""Only operators may publish a rule that is not limited to host names."""

import pytest

from trimast.model.jobs.routes import Routes, parse_routes


@pytest.mark.parametrize(
    ("rule", "needs_operator"),
    [
        ("(Host(`a`) || Host(`b`)) && Path(`/`)", False),
        ("(Host(`a`) || Path(`/`))", True),
        ("(Host(`a`)", True),
        ("Host(`a`) && (Path(`/a`) || Path(`/b`))", False),
        ("Host(`a`) or more", True),
        ("Path(`/`))", True),
    ],
)
def test_each_alternative_in_parentheses_needs_a_host(rule: str, needs_operator: bool) -> None:
    routes = parse_routes("web", (("traefik.http.routers.web.rule", rule),))
    assert bool(routes.operator_only) is needs_operator


def test_a_service_without_labels_claims_its_own_name() -> None:
    claims = ("Traefik name routers.web", "Traefik name services.web", "host name web")
    assert parse_routes("web", ()) == Routes(claims, syntax_error="", operator_only="")
