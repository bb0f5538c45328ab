"""Converts commands and their URIs to and from `mesos.v1.CommandInfo`."""

from collections.abc import Iterable
from sys import intern

from trimast.model.command import URIS_MAX, CommandInfo, Uri, validate_command, validate_uri
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2


def command_from_proto(
    message: mesos_pb2.CommandInfo, whose: str = "Task", *, has_image: bool = False
) -> CommandInfo:
    """Convert a command. With `has_image`, it may be empty to run the image's entry point."""
    command = CommandInfo(
        value=message.value,
        shell=message.shell,
        arguments=tuple(message.arguments),
        environment=tuple(map(_variable, message.environment.variables)),
        user=message.user,
        uris=uris_from_proto(message.uris) if message.uris else (),
    )
    if error := validate_command(command, has_image=has_image):
        raise BadMessage(f"{whose}'s command {error}")
    return command


def _variable(variable: mesos_pb2.Environment.Variable) -> tuple[str, str]:
    name = variable.name
    if not name or "=" in name:
        raise BadMessage(f"Environment variable {name!r} must have a name without '='")
    if variable.type == variable.SECRET:
        raise BadMessage(
            f"Environment variable '{name}' is of type 'SECRET', which is not supported: masters"
            " keep all variables in their log. Use the type 'VALUE', or a file on the agents"
        )
    if not variable.HasField("value"):
        raise BadMessage(f"Environment variable '{name}' of type 'VALUE' must have a value set")
    if variable.HasField("secret"):
        raise BadMessage(
            f"Environment variable '{name}' of type 'VALUE' must not have a secret set"
        )
    return intern(name), variable.value


def command_to_proto(command: CommandInfo) -> mesos_pb2.CommandInfo:
    message = mesos_pb2.CommandInfo(
        value=command.value,
        shell=command.shell,
        arguments=command.arguments,
        uris=map(uri_to_proto, command.uris),
    )
    variables = message.environment.variables
    for name, value in command.environment:
        variables.add(name=name, value=value)
    if command.user:
        message.user = command.user
    return message


def uris_from_proto(messages: Iterable[mesos_pb2.CommandInfo.URI]) -> tuple[Uri, ...]:
    """Convert the URIs of a command, or raise BadMessage."""
    uris = tuple(_uri(message) for message in messages)
    if len(uris) > URIS_MAX:
        raise BadMessage(f"Task's command has {len(uris)} uris; {URIS_MAX} are allowed")
    for uri in uris:
        error = validate_uri(uri)
        if error is not None:
            raise BadMessage(f"Task's command: {error}")
    return uris


def uri_to_proto(uri: Uri) -> mesos_pb2.CommandInfo.URI:
    message = mesos_pb2.CommandInfo.URI(value=uri.value, extract=uri.extract)
    if uri.executable:
        message.executable = True
    if uri.cache:
        message.cache = True
    if uri.output_file:
        message.output_file = uri.output_file
    return message


def _uri(message: mesos_pb2.CommandInfo.URI) -> Uri:
    return Uri(
        message.value, message.executable, message.extract, message.cache, message.output_file
    )
