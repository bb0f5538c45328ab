"""Access to the cluster <-> its messages in snapshots."""

from collections.abc import Iterator
from typing import Final

from master.edge.converters import CONVERTERS
from master.registry.access.records import AuthorityRecord, IdentityRecord, TokenRecord
from master.registry.access.state import AccessState
from protos.trimast.v1 import registry_access_pb2 as pb
from trimast.edge.wire.access_codec import client_grant_from_proto, client_grant_to_proto
from trimast.edge.wire.message_map import MessageMap

_AUTHORITY: Final = MessageMap(AuthorityRecord, pb.AuthorityRecord)
_IDENTITY: Final = MessageMap(IdentityRecord, pb.IdentityRecord, CONVERTERS)
_TOKEN: Final = MessageMap(TokenRecord, pb.TokenRecord, CONVERTERS)


def access_to_protos(access: AccessState) -> Iterator[pb.SnapshotAccess]:
    """In parts, since there is an identity for each agent."""
    yield pb.SnapshotAccess(
        authorities=map(_AUTHORITY.write, access.authorities),
        tokens=map(_TOKEN.write, access.tokens.values()),
        grants=(client_grant_to_proto(name, grant) for name, grant in access.grants.items()),
        version=access.version,
        revoked_masters=access.revoked_masters,
        revoked_clients=(
            pb.RevokedClient(name=name, at_ms=at_ms)
            for name, at_ms in access.revoked_clients.items()
        ),
    )
    for identity in access.identities.values():
        yield pb.SnapshotAccess(identities=[_IDENTITY.write(identity)])


def restore_access(access: AccessState, part: pb.SnapshotAccess) -> None:
    """Raises ValueError."""
    access.authorities += tuple(map(_AUTHORITY.read, part.authorities))
    access.version += part.version
    access.revoked_masters += tuple(part.revoked_masters)
    access.revoked_clients.update({each.name: each.at_ms for each in part.revoked_clients})
    for token in map(_TOKEN.read, part.tokens):
        access.tokens[token.digest] = token
    for client, grant in map(client_grant_from_proto, part.grants):
        if grant is not None:
            access.grants[client] = grant
    for identity in map(_IDENTITY.read, part.identities):
        access.put_identity(identity)
