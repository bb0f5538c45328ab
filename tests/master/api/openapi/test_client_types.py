"""The types that clients use for responses follow the classes that the routes return."""

from dataclasses import dataclass

import pytest

from trimast.master.api.openapi.client_types import STUB, find_response_types, render_stub
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId
from trimast.model.releases import ADDED_RESPONSE_KEYS
from trimast.net.client import responses


@dataclass
class Inner:
    kind: IdentityKind


@dataclass
class Outer:
    agents: tuple[AgentId, ...]
    by_number: dict[int, Inner | None]


def test_the_stub_is_up_to_date() -> None:
    remedy = "run: python -m trimast.master.api.openapi.client_types"
    assert STUB.read_text(encoding="utf-8") == render_stub(find_response_types()), remedy


def test_every_added_key_exists() -> None:
    added = sum(len(keys) for keys in ADDED_RESPONSE_KEYS.values())
    assert STUB.read_text(encoding="utf-8").count("NotRequired[") == added


def test_fields_have_the_types_of_their_json_form() -> None:
    stub = render_stub([Outer])
    assert "class Inner(TypedDict):\n    kind: str\n" in stub
    assert "    agents: list[str]\n    by_number: dict[str, Inner | None]\n" in stub


def test_a_type_with_an_unknown_json_form_is_refused() -> None:
    with pytest.raises(TypeError, match="is unknown"):
        render_stub([complex])


def test_a_response_is_a_dictionary_at_run_time() -> None:
    assert responses.Leader(id="m1") == {"id": "m1"}
    assert not hasattr(responses, "__path__")
