"""`trimast lockout`: ends all access that a stolen machine, laptop or backup gives."""

import shutil
import time
from base64 import b64encode
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Final

import click
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

from trimast.auth.authority import key_to_pem, new_key
from trimast.auth.certificates import key_digest
from trimast.auth.identity_directory import (
    KEY_FILE,
    balancer_in,
    read_authorities,
    write_identity,
    write_private,
)
from trimast.auth.known_clusters import list_master_addresses, load_identity
from trimast.auth.recovery_key import new_recovery_key
from trimast.cli.auth.ca_options import ca_options, describe_next_ca, generate_option, read_ca_files
from trimast.cli.auth.requests import identity_of, show_access
from trimast.cli.auth.tokens import parse_duration
from trimast.cli.cluster.backup import send_authentication_key
from trimast.cli.cluster.member_changes import change_membership
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, cli_errors, run_async
from trimast.model.identity import IdentityKind
from trimast.model.strings import printable
from trimast.net.client.api_client import Document
from trimast.net.client.enrollment import CannotEnroll, KeyRefused, load_or_create_key, renew
from trimast.net.client.responses import LockoutPlan, LockoutProgress
from trimast.net.errors import ClusterError, NoLeader, OutcomeUnknown

AGENTS_WAIT_S: Final = 90.0
"""Agents renew their certificates within a minute. A thief must not gain more time from one."""
STEP_TIMEOUT_S: Final = 150.0
POLL_S: Final = 0.25
NEXT_LOGIN: Final = "next"
"""The subdirectory of a login with its next key, until the cluster has certified that key."""
_RESUME: Final = "The lockout is NOT complete. Continue it: trimast lockout --resume"


@click.command()
@click.argument("stolen", nargs=-1, metavar="[ID]...")
@click.option(
    "--since",
    metavar="DURATION",
    help="How long ago the theft may have happened, such as 2d. Machines that have joined since "
    "are revoked, because the thief may have added them.",
)
@click.option(
    "--keep",
    "kept",
    multiple=True,
    metavar="ID",
    help="Keep a machine that has joined since, or has the address of a stolen one. Repeatable.",
)
@click.option("--resume", is_flag=True, help="Continue a lockout that was interrupted.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@ca_options
@generate_option
@masters_options
def lockout(
    *,
    stolen: tuple[str, ...],
    since: str | None,
    kept: tuple[str, ...],
    resume: bool,
    yes: bool,
    ca_cert: Path | None,
    ca_key: Path | None,
    generate: bool,
    target: Target,
) -> None:
    """End all access that a stolen master, agent, laptop or backup gives.

    Name the stolen masters and agents, or none for a laptop or a backup. All logins, sessions,
    tokens and passwords end, and the CA, the key of secrets and the recovery key are replaced. You
    stay logged in with a new key, and tasks keep running on the remaining agents.

    It takes about a minute, and then lists what people must still change.
    """
    if resume and (stolen or kept or ca_cert or generate or since is not None):
        raise InvalidUsage("--resume continues with the earlier arguments, and takes no others")
    if not resume and since is None:
        raise InvalidUsage("say how long ago the theft may have happened (example: --since 2d)")
    authority = describe_next_ca(
        read_ca_files(ca_cert, ca_key, generate=generate), generate=generate
    )
    masters = resolve_masters(target, waits=True)
    masters = replace(masters, identity=masters.certificate_directory())
    with cli_errors():
        if not _adopt_next_key(masters) and resume:
            raise Failed("the interrupted lockout had not begun: repeat it without --resume")
        if since is not None:
            now_ms = show_access(masters).get("now_ms", 0)
            since_ms = max(0, now_ms - parse_duration("--since", since))
            theft = {"stolen": stolen, "since_ms": since_ms, "kept": kept, "authority": authority}
            masters = _begin(masters, theft, is_confirmed=yes)
        click.echo("replacing the CA on all machines, which takes about a minute", err=True)
        progress = _take_step(masters)
        if not progress["has_advanced"]:
            click.echo("No lockout is in progress. This is the result of the last one.\n")
        while not progress["is_finished"]:
            progress = _take_step(masters)
        _report(masters, progress)


def _begin(masters: Masters, theft: Document, *, is_confirmed: bool) -> Masters:
    """Remove the stolen masters, end all credentials, and return the remaining masters."""
    caller = identity_of(masters)
    login_key = new_key()
    recovery_key = new_recovery_key()
    digest = b64encode(key_digest(login_key.public_key())).decode()
    theft = {**theft, "recipient": recovery_key.recipient, "login_key": digest}
    with masters.api() as api:
        plan: LockoutPlan = api.query("/v1/lockout/plan", theft)
    click.echo(f"Masters that get the new keys: {', '.join(plan['kept_masters'])}")
    click.echo(f"Machines that are revoked: {', '.join(plan['revoked']) or 'none'}")
    for master in plan["masters_without_agent"]:
        click.echo(f"No agent is known on the machine of {master}. If it ran one, name that too.")
    if not is_confirmed:
        click.confirm("All other users will have to log in again. Continue?", abort=True)
    is_user = caller.identity.kind is IdentityKind.USER
    if is_user:
        _store_next_key(caller.directory, login_key)
    # The leader creates the new keys, so a stolen master must no longer be able to lead.
    masters = _remove_masters(masters, plan["removed_masters"])
    with masters.api() as api:
        send_authentication_key(api, recovery_key)
    # The key is shown first, so that no interruption leaves backups that nobody can read.
    click.echo(f"\n{recovery_key.format_notice()}\n")
    failure = "the cluster does not know your new key"
    try:
        with masters.api() as api:
            api.write("POST", "/v1/lockout", theft)
    except ClusterError as error:
        if not is_user:
            raise
        # Success ends the login that has sent the request. Only the new key shows the outcome.
        failure = str(error)
    if not _adopt_next_key(masters):
        raise Failed(f"{failure}. Keep the old recovery key too, and repeat this command")
    return masters


def _remove_masters(masters: Masters, names: list[str]) -> Masters:
    """Remove these masters, keep the wanted size, and return the remaining masters."""
    # They are removed singly, because a change must keep at least half of the members.
    for name in names:
        membership = change_membership(masters, STEP_TIMEOUT_S, remove=[name], keep_size=True)
        addresses = tuple(member["http"] for member in membership["members"])
        masters = replace(masters, addresses=addresses)
    return masters


def _store_next_key(login: Path, key: EllipticCurvePrivateKey) -> None:
    try:
        (login / NEXT_LOGIN).mkdir(mode=0o700, exist_ok=True)
        write_private(login / NEXT_LOGIN / KEY_FILE, key_to_pem(key))
    except OSError as error:
        raise Failed(
            f"cannot store your new key in {login}: {error.strerror}; use a writable copy of it"
        ) from error


def _adopt_next_key(masters: Masters) -> bool:
    """Switch the login to its next key, if it has one. Return False if the cluster refuses it."""
    login = masters.identity
    if login is None or not (login / NEXT_LOGIN / KEY_FILE).exists():
        return True
    key = load_or_create_key(login / NEXT_LOGIN)
    addresses = {*masters.addresses, *list_master_addresses(login, "http"), balancer_in(login)}
    addresses.discard("")
    end_s = time.monotonic() + STEP_TIMEOUT_S
    enrolled = None
    while enrolled is None:
        try:
            enrolled = run_async(lambda: renew(key, read_authorities(login), addresses))
        except KeyRefused:
            return False
        except CannotEnroll as error:
            if time.monotonic() >= end_s:
                raise Failed(f"cannot renew your login: {error}. {_RESUME}") from error
            time.sleep(POLL_S)
    write_identity(
        login,
        authorities_pem=enrolled.authorities_pem,
        certificate_pem=enrolled.certificate_pem,
        key_pem=key_to_pem(key),
        masters=enrolled.masters,
    )
    shutil.rmtree(login / NEXT_LOGIN)
    load_identity.cache_clear()
    return True


def _take_step(masters: Masters) -> LockoutProgress:
    """Wait until a leader has taken the next step, or raise Failed."""
    began_s = time.monotonic()
    while True:
        waited_s = time.monotonic() - began_s
        try:
            # Each request has a new connection, because the previous one may renew the login.
            with replace(masters, timeout_s=STEP_TIMEOUT_S).api() as api:
                progress: LockoutProgress = api.write(
                    "POST", "/v1/lockout/advance", skip_agents=waited_s >= AGENTS_WAIT_S
                )
        except (NoLeader, OutcomeUnknown) as error:
            problem = str(error)
        else:
            if progress["has_advanced"] or progress["is_finished"]:
                return progress
            lagging = ", ".join(progress["lagging_masters"])
            problem = f"these masters do not follow: {lagging}; start or remove them"
        if time.monotonic() - began_s >= STEP_TIMEOUT_S:
            raise Failed(f"{problem}. {_RESUME}")
        time.sleep(POLL_S)


def _report(masters: Masters, progress: LockoutProgress) -> None:
    """Print what was done and what is left. Raise Failed if an agent may still trust the thief."""
    access = show_access(masters)
    identities = access["identities"]
    logged_in = {known["name"] for known in identities if known["kind"] == IdentityKind.USER}
    logins = [
        f"trimast token user {user} --level {grant['level']}"
        for user, grant in access["grants"].items()
        if user not in logged_in
    ]
    with masters.api() as api:
        secrets = [_describe_secret(secret) for secret in api.list("/v1/secrets")]
        work = [_describe_work(row) for row in api.list("/v1/lockout/work")]
    advice = progress["advice"]
    if sum(known["kind"] == IdentityKind.MASTER for known in identities) % 2 == 0:
        advice = ["Add a master, so that their number is odd: trimast token master", *advice]
    _print_section("Done:", progress["remedies"])
    _print_section("Still to do:", advice)
    _print_section("The thief may have added or changed this work. Check it first:", work)
    _print_section("Change these secrets at their source, then run `trimast secret set`:", secrets)
    _print_section(
        "These users must log in again. The thief may have added or promoted some:", logins
    )
    if agents := progress["lagging_agents"]:
        raise Failed(
            f"the leader could not confirm the lockout at these agents: {', '.join(agents)}. They "
            "may still accept the thief. Run `trimast join` on each with a new token"
        )


def _describe_work(work: Document) -> str:
    description = f"{work['kind'].replace('_', ' ')} {work['name']}"
    if work["owner"]:
        description += f" of {work['owner']}"
    return printable(description)


def _describe_secret(secret: Document) -> str:
    if secret["role"]:
        return f"{secret['name']} of the role {secret['role']}"
    return f"{secret['name']} of {secret['user']}"


def _print_section(title: str, lines: Iterable[str]) -> None:
    if body := "".join(f"  {line}\n" for line in lines):
        click.echo(f"{title}\n{body}")
