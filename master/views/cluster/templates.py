"""Compares the addresses in templates with those of the masters."""

from collections.abc import Collection

from trimast.master.registry.access.auth_state import AccessState
from trimast.model.access import TokenRecord
from trimast.model.addresses import host_in
from trimast.model.identity import IdentityKind
from trimast.model.status import StaleTemplate
from trimast.model.token_limits import TOKEN_ID_CHARS


def find_stale_templates(access: AccessState, master_hosts: Collection[str]) -> list[StaleTemplate]:
    """Return the templates that list former masters.

    An address that no master has ever had may be a DNS name or a load balancer, and so counts.

    Args:
        master_hosts: The hosts of the voters and of the running spares.
    """
    templates = _list_usable(access)
    if not templates:
        return []
    known = (access.identities[IdentityKind.MASTER, name].host for name in access.master_ids)
    former = {*known, *access.retired_hosts.values()}.difference(master_hosts)
    found: list[StaleTemplate] = []
    for token in templates:
        addresses = () if token.template is None else token.template.addresses
        stale = [address for address in addresses if host_in(address) in former]
        remaining = [address for address in addresses if address not in stale]
        has_only_masters = all(host_in(address) in master_hosts for address in remaining)
        if stale:
            is_at_risk = has_only_masters and len(remaining) <= 1
            template_id = token.digest.hex()[:TOKEN_ID_CHARS]
            found.append(StaleTemplate(template_id, token.kind, stale, remaining, is_at_risk))
    return found


def validate_successors(access: AccessState, master_hosts: Collection[str]) -> str | None:
    """Return an error if the stop of one master could hide the cluster from its successor."""
    templates = [token for token in _list_usable(access) if token.kind is IdentityKind.MASTER]
    at_risk = [
        template
        for template in find_stale_templates(access, master_hosts)
        if template.is_at_risk and template.kind == IdentityKind.MASTER
    ]
    # A template without any master is not in use, or no master could have joined since.
    last = [template for template in at_risk if template.remaining]
    if not last or len(at_risk) < len(templates):
        return None
    return f"{last[0]}; {last[0].remedy}"


def _list_usable(access: AccessState) -> list[TokenRecord]:
    return [token for token in access.tokens.values() if token.template is not None and token.uses]
