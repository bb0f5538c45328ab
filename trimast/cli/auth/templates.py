"""`trimast template`: writes one template for all masters, and one for all agents."""

import secrets
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from ipaddress import ip_network
from pathlib import Path
from typing import Any, Final

import click
from msgspec import structs

from trimast.auth.charter import FIRST_ADMIN, Charter, format_charter
from trimast.auth.endorsement import derive_endorsement_key, identify_key
from trimast.auth.identity_directory import write_private
from trimast.auth.recovery_key import new_recovery_key
from trimast.cli.auth.requests import change_access
from trimast.cli.auth.tokens import attributes_option, parse_duration, resources_option
from trimast.cli.cluster.config import first_values_option
from trimast.cli.connection import Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage
from trimast.cli.machines.directories import check_cluster_name, parse_master_address
from trimast.model.access import TemplateTerms, TokenRecord
from trimast.model.agent import AgentTraits, parse_agent_limits
from trimast.model.identity import IdentityKind
from trimast.model.join_token import SECRET_BYTES, JoinToken
from trimast.model.policy import SettingValues
from trimast.model.token_limits import SPARES_MAX, TEMPLATE_USES, TEMPLATE_VALID_MS
from trimast.model.units import DAY_MS
from trimast.process.clock import wall_ms

FIRST_LOGIN_WITHIN_MS: Final = 7 * DAY_MS

found_within_option = click.option(
    "--found-within",
    default="24h",
    show_default=True,
    metavar="DURATION",
    help="How long empty masters may found the cluster. Later, they wait for a restore.",
)


def _parse_masters(context: click.Context, option: click.Parameter, text: str) -> tuple[str, ...]:
    addresses = (parse_master_address(context, option, part.strip()) for part in text.split(","))
    return tuple(dict.fromkeys(filter(None, addresses)))


def _parse_networks(
    _context: click.Context, _option: click.Parameter, text: str | None
) -> tuple[str, ...]:
    if text is None:
        return ()
    try:
        return tuple(str(ip_network(part.strip())) for part in text.split(","))
    except ValueError as error:
        raise click.BadParameter(f"{error} (example: 10.0.0.0/24,10.0.1.7)") from error


def _template_options[CommandT: Callable[..., Any]](command: CommandT) -> CommandT:
    for option in (
        attributes_option,
        resources_option,
        *(
            click.option(
                f"--{machines}-from",
                metavar="NETWORK,..",
                callback=_parse_networks,
                help=f"Addresses from which {machines} may join.  [default: any]",
            )
            for machines in ("agents", "masters")
        ),
        click.option(
            "--spares",
            type=click.IntRange(0, SPARES_MAX),
            default=0,
            show_default=True,
            help="How many masters may join beyond the wanted size.",
        ),
        click.option(
            "--masters",
            "addresses",
            required=True,
            metavar="HOST[:PORT],..",
            callback=_parse_masters,
            help="A DNS name with the addresses of all masters, or a list of them.",
        ),
    ):
        command = option(command)
    return command


@click.group()
def template() -> None:
    """Write the templates from which any number of masters and agents boot."""


@template.command()
@click.option(
    "--dir",
    "output",
    type=click.Path(path_type=Path, file_okay=False),
    required=True,
    help="New directory for the templates.",
)
@click.option("--cluster", default="trimast", show_default=True, help="Name of the cluster.")
@click.option(
    "--size",
    type=click.Choice(["1", "3", "5", "7"]),
    default="3",
    show_default=True,
    help="Number of voting masters.",
)
@_template_options
@first_values_option
@found_within_option
def create(
    *,
    output: Path,
    cluster: str,
    size: str,
    addresses: tuple[str, ...],
    spares: int,
    masters_from: tuple[str, ...],
    agents_from: tuple[str, ...],
    resources: str,
    attributes: str,
    first_values: SettingValues,
    found_within: str,
) -> None:
    """Write the templates of a new cluster, which its first masters then found.

    Run `trimast join DIR/master` on each master, and `trimast join DIR/agent` on each agent, in any
    order. `trimast login DIR/admin` then makes you the administrator.
    """
    check_cluster_name(cluster)
    trusted = _parse_limits(resources, attributes)
    secret = secrets.token_bytes(SECRET_BYTES)
    key_id = identify_key(derive_endorsement_key(secret))
    terms = TemplateTerms(key_id, addresses=addresses, size=int(size))
    if not terms.names and len(addresses) < terms.size:
        raise InvalidUsage(
            f"--masters has fewer addresses than the {size} masters of --size; list all of them, "
            "or use a DNS name"
        )
    expires_at_ms = wall_ms() + parse_duration("--found-within", found_within)
    master = replace(_new_template(IdentityKind.MASTER, key_id, addresses), secret=secret)
    agent = _new_template(IdentityKind.AGENT, key_id, addresses)
    admin = _new_template(IdentityKind.USER, key_id, addresses)
    login_until_ms = expires_at_ms + FIRST_LOGIN_WITHIN_MS
    records = (
        _describe(master, structs.replace(terms, networks=masters_from, spares=spares)),
        _describe(agent, structs.replace(terms, networks=agents_from), trusted),
        TokenRecord(admin.digest, admin.kind, FIRST_ADMIN, uses=1, ends_at_ms=login_until_ms),
    )
    recovery_key = new_recovery_key()
    charter = Charter(
        cluster=cluster,
        size=int(size),
        expires_at_ms=expires_at_ms,
        recovery_recipient=recovery_key.recipient,
        tokens=records,
        policy=first_values,
        authentication_key=recovery_key.authentication_key,
    )
    master = replace(master, charter=format_charter(charter))
    _create_directory(output)
    _write(output, {"master": master, "agent": agent, "admin": admin})
    click.echo(f"Start {size} masters within {found_within}. Then: trimast login {output}/admin")
    click.echo(f"\n{recovery_key.format_notice()}")


@template.command()
@click.argument("output", metavar="DIRECTORY", type=click.Path(path_type=Path, file_okay=False))
@_template_options
@masters_options
def issue(
    *,
    output: Path,
    addresses: tuple[str, ...],
    spares: int,
    masters_from: tuple[str, ...],
    agents_from: tuple[str, ...],
    resources: str,
    attributes: str,
    target: Target,
) -> None:
    """Write new templates for a running cluster, as after a lockout or a restore.

    They cannot found a cluster. Earlier templates stay valid; see `trimast token revoke`.
    """
    masters = resolve_masters(target)
    trusted = _parse_limits(resources, attributes)
    _create_directory(output)
    key = derive_endorsement_key(secrets.token_bytes(SECRET_BYTES))
    templates: dict[str, JoinToken] = {}
    for kind, networks in ((IdentityKind.MASTER, masters_from), (IdentityKind.AGENT, agents_from)):
        token = _new_template(kind, identify_key(key), addresses)
        body = {
            "kind": kind,
            "key": key.hex(),
            "addresses": addresses,
            "networks": networks,
            "spares": spares,
        }
        if kind is IdentityKind.AGENT and trusted is not None:
            body |= {"resources": resources, "attributes": attributes}
        change_access(masters, "PUT", f"/v1/templates/{token.digest.hex()}", body)
        templates[kind] = token
    _write(output, templates)


def _new_template(kind: IdentityKind, key_id: bytes, addresses: tuple[str, ...]) -> JoinToken:
    return JoinToken(kind, key_id, secrets.token_bytes(SECRET_BYTES), addresses, is_template=True)


def _parse_limits(resources: str, attributes: str) -> AgentTraits | None:
    try:
        return parse_agent_limits(resources, attributes)
    except ValueError as error:
        raise InvalidUsage(f"--resources or --attributes: {error}") from error


def _describe(
    token: JoinToken, terms: TemplateTerms, trusted: AgentTraits | None = None
) -> TokenRecord:
    return TokenRecord(
        digest=token.digest,
        kind=token.kind,
        name="",
        uses=TEMPLATE_USES,
        ends_at_ms=wall_ms() + TEMPLATE_VALID_MS,
        trusted=trusted,
        template=terms,
    )


def _create_directory(output: Path) -> None:
    with _file_errors():
        output.mkdir(mode=0o700, parents=True, exist_ok=True)
        if any(output.iterdir()):
            raise InvalidUsage(f"{output} is not empty; choose another directory")


def _write(output: Path, templates: Mapping[str, JoinToken]) -> None:
    with _file_errors():
        for name, token in templates.items():
            write_private(output / name, f"{token}\n".encode())
    click.echo(f"On each master: trimast join {output}/master")
    click.echo(f"On each agent:  trimast join {output}/agent")


@contextmanager
def _file_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise Failed(f"{error.filename}: {error.strerror}") from error
