"""Conversion between the messages of the Access service and the registry's values."""

from typing import Final

from master.registry.auth import (
    AccessCommand,
    CreateToken,
    DeleteToken,
    FinishRotation,
    GrantAccess,
    RevokeIdentity,
    RotateAuthority,
    SwitchAuthority,
)
from master.registry.auth_state import AccessState
from protos.trimast.v1 import access_pb2 as pb
from trimast.auth.codec import client_grant_from_proto, client_grant_to_proto
from trimast.mesos.codecs.resources import (
    attributes_from_proto,
    attributes_to_proto,
    resources_from_proto,
    resources_to_proto,
)
from trimast.model.access import AuthorityRecord, IdentityRecord, TokenRecord
from trimast.model.attributes import Attribute
from trimast.model.identity import IdentityKind
from trimast.model.resources import Resources
from trimast.net.message_map import Converter, Converters, MessageMap
from trimast.net.messages import BadMessage, reads_a_message

_TRAITS: Final[Converters] = {
    Resources: Converter(resources_to_proto, resources_from_proto),
    tuple[Attribute, ...]: Converter(attributes_to_proto, attributes_from_proto),
}
_IDENTITY: Final = MessageMap(IdentityRecord, pb.IdentityRecord, _TRAITS)
_TOKEN: Final = MessageMap(TokenRecord, pb.TokenRecord, _TRAITS)


@reads_a_message
def access_command_from_proto(message: pb.AccessCommand) -> AccessCommand:
    """Return the requested command. The caller fills in the new authority of a rotation.

    Raises:
        BadMessage: The command is malformed or unknown.
    """
    match message.WhichOneof("what"):
        case "rotate":
            return RotateAuthority(AuthorityRecord(b"", b""))
        case "switch_authority":
            return SwitchAuthority()
        case "finish_rotation":
            return FinishRotation()
        case "create_token":
            return CreateToken(_TOKEN.read(message.create_token))
        case "delete_token":
            return DeleteToken(message.delete_token)
        case "revoke":
            return RevokeIdentity(IdentityKind(message.revoke.kind), message.revoke.name)
        case "grant":
            return GrantAccess(*client_grant_from_proto(message.grant))
        case _:
            raise BadMessage("this release does not know the command")


def access_to_proto(access: AccessState) -> pb.ShowAccessReply:
    return pb.ShowAccessReply(
        identities=map(_IDENTITY.write, access.identities.values()),
        tokens=map(_TOKEN.write, access.tokens.values()),
        grants=(client_grant_to_proto(name, grant) for name, grant in access.grants.items()),
        authorities_pem=(authority.certificate_pem for authority in access.authorities),
        has_retired_authority=access.has_retired_authority,
    )
