"""`trimast tls replace`: replaces an expired certificate authority, without any connection."""

from datetime import UTC, datetime
from pathlib import Path

import click

from trimast.auth.authority import Authority, NoAuthority, Seal, is_generated, read_authority
from trimast.auth.bootstrap import authority_digest
from trimast.auth.identity_directory import TlsFilesRefused
from trimast.auth.own_identity import OwnIdentity
from trimast.auth.replacement import (
    choose_next_authority,
    derive_next_key,
    open_authority,
    stage_replacement,
)
from trimast.cli.auth.ca_options import ca_options, generate_option, read_ca_files
from trimast.cli.errors import Failed, InvalidUsage
from trimast.cli.machines.directories import directory_option, machine
from trimast.model.access import AuthorityRecord


@click.command("replace")
@ca_options
@generate_option
@directory_option
@click.option(
    "--identity",
    type=click.Path(path_type=Path, file_okay=False),
    help="The --identity directory of a master that `trimast init` or `join` has not set up.",
)
def replace_authority(
    ca_cert: Path | None,
    ca_key: Path | None,
    generate: bool,
    directory: Path | None,
    identity: Path | None,
) -> None:
    """Replace a certificate authority that has expired.

    Run it as root on every master, with the same options. The masters may be running or stopped.
    The cluster works again once a majority runs with the new authority. Agents keep their tasks,
    and agents and users return by themselves. Revoked identities stay revoked.

    Before the expiry, use `trimast tls rotate`.
    """
    files = read_ca_files(ca_cert, ca_key, generate=generate)
    identity = identity or machine(directory, "master").identity
    try:
        _replace(identity, files, generate=generate)
    except (NoAuthority, TlsFilesRefused) as error:
        raise InvalidUsage(str(error)) from error
    except OSError as error:
        raise Failed(f"{error.filename}: {error.strerror}") from error


def _replace(identity: Path, files: tuple[bytes, bytes] | None, *, generate: bool) -> None:
    stored = read_authority(identity)
    if stored is None:
        raise InvalidUsage(
            f"{identity} has no readable authority; run this as root on a master, with the --dir "
            "of `trimast init` or `trimast join`, or with the master's --identity"
        )
    seal = Seal.in_directory(identity)
    current = open_authority(AuthorityRecord(*stored), seal)
    cluster = OwnIdentity(identity).identity.cluster
    now = datetime.now(UTC)
    key = derive_next_key(current, seal)
    wanted = choose_next_authority(
        cluster, current.certificate_pem, files, generate=generate, now=now, key=key
    )
    if now < current.not_after:
        _check_is_replaced(current, wanted)
        print(f"This master already has the new authority {_describe(current)}.")
        return
    stage_replacement(identity, seal, current.appoint(wanted))
    print(f"""This master will use the new authority {_describe(wanted)}.
Run the same command on every other master. It must print the same fingerprint there.
Start each master that does not run: trimast start master
Once a majority has the new authority, agents and users return by themselves: trimast status
Then run `trimast prometheus` again, replace the join tokens that you have stored, and make a \
backup.""")


def _check_is_replaced(current: Authority, wanted: Authority) -> None:
    """Raise InvalidUsage unless the same command, on any master, has installed `current`."""
    are_both_generated = is_generated(current.certificate_pem) and is_generated(
        wanted.certificate_pem
    )
    is_wanted = are_both_generated or current.certificate_pem == wanted.certificate_pem
    if not (current.proof_pem and is_wanted):
        raise InvalidUsage(
            f"the authority {_describe(current)} has not expired; use: trimast tls rotate"
        )


def _describe(authority: Authority) -> str:
    fingerprint = authority_digest(authority.certificate_pem).hex()
    return f"(fingerprint {fingerprint}, valid until {authority.not_after:%Y-%m-%d})"
