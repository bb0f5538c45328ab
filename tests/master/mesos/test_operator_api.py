"""Validation of calls to the operator API."""

import pytest

from trimast.master.mesos.operator_api import SUPPORTED, check
from trimast.mesos.calls import Refusal
from trimast.protos.mesos.v1.master import master_pb2

_Call = master_pb2.Call
BODIES = {
    number: name.lower()
    for name, number in _Call.Type.items()
    if name.lower() in _Call.DESCRIPTOR.fields_by_name and name != "GET_METRICS"
}


@pytest.mark.parametrize("kind", sorted(BODIES))
def test_a_call_without_its_body_is_refused(kind: _Call.Type.ValueType) -> None:
    with pytest.raises(Refusal, match=f"Expecting '{BODIES[kind]}' to be present") as refusal:
        check(_Call(type=kind))
    assert refusal.value.status == 400


@pytest.mark.parametrize("kind", sorted(set(_Call.Type.values()) - SUPPORTED - set(BODIES)))
def test_unsupported_calls_are_refused_by_name(kind: _Call.Type.ValueType) -> None:
    with pytest.raises(Refusal, match=f"{_Call.Type.Name(kind)} calls are not supported") as no:
        check(_Call(type=kind))
    assert no.value.status == 501


@pytest.mark.parametrize("kind", sorted(SUPPORTED - set(BODIES)))
def test_supported_calls_without_a_body_are_accepted(kind: _Call.Type.ValueType) -> None:
    check(_Call(type=kind))


def test_missing_fields_of_the_body_are_named() -> None:
    call = _Call(type=_Call.TEARDOWN)
    call.teardown.SetInParent()
    with pytest.raises(Refusal, match=r"Not initialized: .*framework_id"):
        check(call)
    call.teardown.framework_id.value = "f"
    check(call)
