"""Converts permissions and identities to and from protobuf."""

from functools import partial
from typing import Final

from trimast.model.access import AccessRules, Grant, Handover, KnownIdentity
from trimast.model.accounts import UnixAccount
from trimast.model.agent_backups import BackupHolders
from trimast.model.identity import IdentityKind
from trimast.net.grpc.message_map import MessageMap
from trimast.net.grpc.messages import BATCH_BYTES_MAX, in_batches
from trimast.protos.trimast.v1 import access_pb2, agent_link_pb2

_GRANT: Final = MessageMap(Grant, access_pb2.Grant)
_HANDOVER: Final = MessageMap(Handover, agent_link_pb2.Handover)
_HOLDERS: Final = MessageMap(BackupHolders, agent_link_pb2.BackupHolders)


def grant_to_proto(grant: Grant) -> access_pb2.Grant:
    return _GRANT.write(grant)


def grant_from_proto(message: access_pb2.Grant) -> Grant:
    """Convert a grant, or raise ValueError."""
    return _GRANT.read(message)


def client_grant_to_proto(client: str, grant: Grant | None) -> access_pb2.UserGrant:
    message = None if grant is None else grant_to_proto(grant)
    return access_pb2.UserGrant(client=client, grant=message)


def client_grant_from_proto(message: access_pb2.UserGrant) -> tuple[str, Grant | None]:
    """Convert a user's grant, or raise ValueError."""
    if not message.HasField("grant"):
        return message.client, None
    return message.client, grant_from_proto(message.grant)


def access_rules_to_proto(rules: AccessRules) -> agent_link_pb2.AccessRules:
    identities = (
        access_pb2.IdentityRecord(kind=identity.kind, name=identity.name, keys=identity.keys)
        for identity in rules.identities
    )
    holders = None
    if rules.backup_holders is not None:
        holders = _HOLDERS.write(rules.backup_holders)
    return agent_link_pb2.AccessRules(
        version=rules.version,
        authorities_pem=rules.authorities_pem,
        identities=identities,
        grants=(client_grant_to_proto(client, grant) for client, grant in rules.grants),
        accounts=(
            agent_link_pb2.UnixAccount(user=account.user, uid=account.uid, login=account.login)
            for account in rules.accounts
        ),
        revoked_masters=rules.revoked_masters,
        handovers=map(_HANDOVER.write, rules.handovers),
        cluster_names=rules.cluster_names,
        backup_holders=holders,
    )


def split_access_rules(rules: agent_link_pb2.AccessRules) -> list[agent_link_pb2.AccessRules]:
    """Return parts that each fit into a message, and that merge into `rules` again."""
    if rules.ByteSize() <= BATCH_BYTES_MAX:
        return [rules]
    holders = rules.backup_holders if rules.HasField("backup_holders") else None
    part = partial(agent_link_pb2.AccessRules, has_more=True)
    return [
        *(part(identities=batch) for batch in in_batches(rules.identities)),
        *(part(grants=batch) for batch in in_batches(rules.grants)),
        *(part(accounts=batch) for batch in in_batches(rules.accounts)),
        *(part(handovers=batch) for batch in in_batches(rules.handovers)),
        part(revoked_masters=rules.revoked_masters),
        part(cluster_names=rules.cluster_names, backup_holders=holders),
        part(version=rules.version, authorities_pem=rules.authorities_pem, has_more=False),
    ]


def access_rules_from_proto(message: agent_link_pb2.AccessRules) -> AccessRules:
    """Convert access rules, or raise ValueError."""
    identities = (
        KnownIdentity(IdentityKind(identity.kind), identity.name, tuple(identity.keys))
        for identity in message.identities
    )
    grants = map(client_grant_from_proto, message.grants)
    holders = None
    if message.HasField("backup_holders"):
        holders = _HOLDERS.read(message.backup_holders)
    return AccessRules(
        message.version,
        message.authorities_pem,
        tuple(identities),
        tuple((client, grant) for client, grant in grants if grant is not None),
        tuple(
            UnixAccount(account.user, account.uid, account.login) for account in message.accounts
        ),
        tuple(message.revoked_masters),
        tuple(map(_HANDOVER.read, message.handovers)),
        cluster_names=tuple(message.cluster_names),
        backup_holders=holders,
    )
