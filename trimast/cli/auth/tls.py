"""`trimast tls`: provisions the identities of a cluster offline, and rotates its authority."""

from pathlib import Path

import click
from cryptography import x509

from trimast.auth.authority import is_generated
from trimast.auth.bootstrap import provision_cluster
from trimast.cli.auth.ca_options import (
    ca_options,
    describe_next_ca,
    generate_option,
    load_ca,
    read_ca_files,
)
from trimast.cli.auth.replace import replace_authority
from trimast.cli.auth.requests import change_access, show_access
from trimast.cli.auth.templates import found_within_option
from trimast.cli.auth.tokens import parse_duration
from trimast.cli.connection import Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage
from trimast.cli.machines.directories import addresses_at
from trimast.model.addresses import is_host
from trimast.model.identity import is_name

DAYS_DEFAULT = 365
DAYS_MAX = 20 * 365


@click.group()
def tls() -> None:
    """Provision certificates offline, or rotate or replace the certificate authority."""


tls.add_command(replace_authority)


@tls.command("provision")
@click.option("--dir", "target", type=click.Path(path_type=Path, file_okay=False), required=True)
@click.option("--cluster", required=True, help="Name of the cluster.")
@click.option(
    "--masters",
    required=True,
    metavar="m1=HOST,m2=HOST,..",
    help="Ids of the masters, with their advertised hostnames or addresses.",
)
@click.option(
    "--days",
    type=click.IntRange(1, DAYS_MAX),
    default=DAYS_DEFAULT,
    show_default=True,
    help="Validity of the administrator's first certificate.",
)
@click.option(
    "--token-days",
    type=click.IntRange(1, DAYS_MAX),
    help="Validity of the token for agents.  [default: until the authority expires]",
)
@found_within_option
@ca_options
def provision(
    target: Path,
    cluster: str,
    masters: str,
    days: int,
    token_days: int | None,
    found_within: str,
    ca_cert: Path | None,
    ca_key: Path | None,
) -> None:
    """Create all identities of a new cluster at once, for containers and provisioning tools.

    Otherwise, use `trimast init`. DIR/masters has a file for each master (--join), DIR/agents one
    for all agents (--join). DIR/admin and DIR/monitoring are directories with the certificates of
    an administrator and of a viewer (TRIMAST_IDENTITY).
    """
    if target.exists() and any(target.iterdir()):
        raise InvalidUsage(f"{target} is not empty; choose another directory")
    hosts = dict(part.strip().partition("=")[::2] for part in masters.split(",") if part.strip())
    for name in (cluster, *hosts):
        if not is_name(name):
            raise InvalidUsage(
                f"{name!r} is not a valid name: use letters, digits, '.', '_' and '-'"
            )
    if not hosts or not all(hosts.values()):
        raise InvalidUsage("--masters should look like m1=10.0.0.1,m2=10.0.0.2")
    for name, host in hosts.items():
        if not is_host(host):
            raise InvalidUsage(
                f"{host!r} is not a valid host for {name}: use a hostname or an IP address without"
                f" a port, such as {name}=10.0.0.1"
            )
    addresses = {name: addresses_at(host) for name, host in hosts.items()}
    authority = load_ca(cluster, ca_cert, ca_key)
    try:
        key = provision_cluster(
            target,
            cluster,
            addresses,
            days=days,
            authority=authority,
            token_days=token_days,
            found_within_ms=parse_duration("--found-within", found_within),
        )
    except OSError as error:
        raise Failed(f"{error.filename}: {error.strerror}") from error
    print(f"{target} has the identities of {', '.join(hosts)}, agents and two users")
    print(f"\n{key.format_notice()}")


@tls.command("rotate")
@ca_options
@generate_option
@masters_options
def rotate(ca_cert: Path | None, ca_key: Path | None, generate: bool, target: Target) -> None:
    """Replace the certificate authority of a running cluster, in three steps.

    Each invocation performs the next step. Wait at least two minutes between steps, so that running
    masters and agents can renew their certificates. Users renew theirs with their next command; a
    user who does not run one after step 1 and another after step 2 must log in again. A
    master or an agent that is down during two consecutive steps may have to join again.

    The first step chooses the new authority: your intermediate CA, or one that the cluster creates.

    A rotation keeps all logins valid, including stolen ones. After a theft, use `trimast lockout`.
    If the authority has expired already, use `trimast tls replace`.
    """
    files = read_ca_files(ca_cert, ca_key, generate=generate)
    body = describe_next_ca(files, generate=generate)
    masters = resolve_masters(target)
    access = show_access(masters)
    authorities = access["authorities"]
    is_switched = access["has_retired_authority"]
    if len(authorities) > 1:
        new_index = 0 if is_switched else 1
        new = authorities[new_index].encode()
        if (generate and not is_generated(new)) or (files and not _contains(files[0], new)):
            raise Failed(
                "a rotation to another CA is in progress; finish it first: trimast tls rotate"
            )
    if len(authorities) <= 1:
        change_access(masters, "POST", "/v1/authority/rotate", body)
        done = "1 of 3: both authorities are trusted"
        done += (
            "\nPrometheus does not renew its certificate. Wait two minutes, then run `trimast "
            "prometheus` again on its host, with the same options, and reload it before step 2."
        )
    elif not is_switched:
        change_access(masters, "POST", "/v1/authority/switch")
        done = "2 of 3: the new authority signs certificates"
    else:
        change_access(masters, "POST", "/v1/authority/finish")
        done = "3 of 3: certificates of the old authority are no longer accepted"
        done += "\nJoin tokens name the old authority. Replace those that you have stored."
        done += "\nTemplates stay valid; `trimast template issue` writes some."
    print(f"step {done}")
    if not is_switched:
        print(
            "Check `trimast status` before the next step. A master or an agent that misses two "
            "steps may have to join again."
        )


def _contains(chain_pem: bytes, certificate_pem: bytes) -> bool:
    try:
        chain = x509.load_pem_x509_certificates(chain_pem)
    except ValueError:
        return False
    return x509.load_pem_x509_certificate(certificate_pem) in chain
