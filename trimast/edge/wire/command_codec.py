"""CommandInfo <-> mesos.v1.CommandInfo."""

from sys import intern

from protos.mesos.v1 import mesos_pb2
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.uri_codec import uri_to_proto, uris_from_proto
from trimast.model.arguments import validate_argument
from trimast.model.command import CommandInfo


def command_from_proto(
    message: mesos_pb2.CommandInfo, whose: str = "Task", *, has_image: bool = False
) -> CommandInfo:
    """Convert a command. With `has_image`, it may be empty to run the image's entry point."""
    if not message.value and (message.shell or not has_image):
        raise BadMessage(f"{whose}'s command has no value")
    value, arguments = message.value, tuple(message.arguments)
    environment = tuple(map(_variable, message.environment.variables))
    for text in (value, *arguments):
        if error := validate_argument(text):
            raise BadMessage(f"{whose}'s command has an argument that {error}")
    for name, text in environment:
        if error := validate_argument(f"{name}={text}"):
            raise BadMessage(f"{whose}'s command has a variable {name!r} that {error}")
    return CommandInfo(
        value=value,
        shell=message.shell,
        arguments=arguments,
        environment=environment,
        user=message.user,
        uris=uris_from_proto(message.uris) if message.uris else (),
    )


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
