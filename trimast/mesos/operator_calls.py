"""Validates calls of the v1 operator API, and handles those that masters and agents share."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from google.protobuf.message import Message

from trimast.mesos.calls import Refusal
from trimast.mesos.facts import MESOS_VERSION
from trimast.mesos.logging_level import LOGGING_LEVEL
from trimast.net.grpc.messages import missing_fields

_OPTIONAL_BODIES: Final = frozenset({"GET_METRICS", "GET_CONTAINERS"})


def name_of(call: Any) -> str:
    return type(call).Type.Name(call.type)  # type: ignore[no-any-return]


def check_call(call: Any, process: str) -> None:
    """Raise Refusal if a required field is missing. `process` is named in the message."""
    if not call.HasField("type"):
        raise _invalid(process, "Expecting 'type' to be present")
    name = name_of(call)
    has_body = name.lower() in call.DESCRIPTOR.fields_by_name and name not in _OPTIONAL_BODIES
    if has_body and not call.HasField(name.lower()):
        raise _invalid(process, f"Expecting '{name.lower()}' to be present")
    if not call.IsInitialized():
        raise _invalid(process, f"Not initialized: {missing_fields(call)}")


def empty_response[ResponseT: Message](kind: type[ResponseT], name: str) -> ResponseT:
    """Return the response to the call with this name. Their type numbers differ.

    Raises:
        Refusal: The API has no such response.
    """
    if name.lower() not in kind.DESCRIPTOR.fields_by_name:
        raise not_supported(name)
    response = kind(type=kind.Type.Value(name))  # type: ignore[attr-defined, call-arg]
    getattr(response, name.lower()).SetInParent()
    return response


def fill_process_response(
    response: Any,
    name: str,
    *,
    flags: Mapping[str, str],
    metrics: Callable[[], Mapping[str, float]],
) -> None:
    """Handle a call about the process itself, or raise Refusal if it is not supported."""
    match name:
        case "GET_HEALTH":
            response.get_health.healthy = True
        case "GET_VERSION":
            response.get_version.version_info.version = MESOS_VERSION
        case "GET_FLAGS":
            for flag, value in flags.items():
                response.get_flags.flags.add(name=flag, value=value)
        case "GET_LOGGING_LEVEL":
            response.get_logging_level.level = LOGGING_LEVEL.level
        case "GET_METRICS":
            for metric, number in metrics().items():
                response.get_metrics.metrics.add(name=metric, value=number)
        case _:
            raise not_supported(name)


def not_supported(name: str) -> Refusal:
    return Refusal(501, f"{name} calls are not supported yet")


def _invalid(process: str, problem: str) -> Refusal:
    return Refusal(400, f"Failed to validate {process}::Call: {problem}")
