"""`trimast prometheus`: prints a Prometheus configuration that follows a cluster."""

import json
import os
import shlex
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import click

from trimast import monitoring
from trimast.auth.authority import key_to_pem
from trimast.auth.cluster_names import resolve_address
from trimast.auth.identity_directory import (
    CA_FILE,
    CERTIFICATE_FILE,
    KEY_FILE,
    write_identity,
    write_private,
)
from trimast.auth.known_clusters import clusters_directory
from trimast.auth.own_identity import OwnIdentity
from trimast.cli.auth.requests import new_user_token
from trimast.cli.cluster.status import examine
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, run_async
from trimast.model.access import Level
from trimast.model.identity import MEMBER_HOST, IdentityKind
from trimast.model.status import TARGETS_PATH
from trimast.net.client.enrollment import (
    CannotEnroll,
    Enrolled,
    EnrollmentRefused,
    join,
    load_or_create_key,
    renew,
)

RULES: Final = Path(monitoring.__file__).with_name("alerts.yml").resolve()
"""The alerting rules of `deploy/prometheus/`, which every installation includes."""
RUNBOOK: Final = "docs/guides/runbook.md"
"""The location of the runbook in the `runbook_url` of each rule."""
VICTORIA_METRICS_FLAGS: Final = {
    "vmagent": (
        "-promscrape.httpSDCheckInterval=10s",
        "-promscrape.suppressDuplicateScrapeTargetErrors",
    ),
    "victoria-metrics": ("-search.latencyOffset=1s",),
    "vmalert": ("-rule.evalDelay=2s", "-remoteWrite.flushInterval=1s", "-datasource.queryStep=15s"),
}
"""The flags that each program needs beside the files; see docs/reference/operations.md."""


@click.command()
@masters_options
@click.option(
    "--output-dir",
    type=click.Path(path_type=Path, file_okay=False, resolve_path=True),
    help="Directory for the alerting rules and the certificate. The files get its owner.  "
    "[default: beside your logins]",
)
@click.option(
    "--alertmanager",
    "alertmanagers",
    multiple=True,
    metavar="HOST:PORT",
    help="Send alerts to this Alertmanager. May be repeated.",
)
@click.option(
    "--runbook-url",
    default=RUNBOOK,
    show_default=True,
    metavar="URL",
    help="Where your team reads the runbook. Each alert links to its section.",
)
@click.option(
    "--user",
    default="prometheus",
    show_default=True,
    help="Name of the viewer that is created for Prometheus if you are an administrator.",
)
@click.option(
    "--vmagent",
    is_flag=True,
    help="Print a configuration for vmagent of VictoriaMetrics, which only scrapes.",
)
def prometheus(
    target: Target,
    output_dir: Path | None,
    alertmanagers: tuple[str, ...],
    runbook_url: str,
    user: str,
    vmagent: bool,
) -> None:
    """Print a Prometheus configuration that discovers and scrapes all masters and agents.

    Run this on the Prometheus host, as a viewer or an administrator. Prometheus gets a viewer's
    certificate, which is valid for as long as the cluster's certificate authority.
    """
    if vmagent and alertmanagers:
        raise InvalidUsage(
            "vmagent sends no alerts; give the Alertmanager to vmalert -notifier.url"
        )
    masters = resolve_masters(target)
    diagnosis = examine(masters)
    addresses = [row.http for row in diagnosis.masters]
    output = output_dir or (clusters_directory() / ".prometheus" / diagnosis.cluster).absolute()
    caller = masters.own_identity()
    output.mkdir(mode=0o700, parents=True, exist_ok=True)
    if caller is not None:
        try:
            enrolled = run_async(
                lambda: _write_certificate(masters, caller, addresses, output, user)
            )
        except CannotEnroll as error:
            raise Failed(f"cannot get a certificate for Prometheus: {error}") from error
        addresses = _prefer_names(enrolled.names, addresses)
    rules = RULES.read_text(encoding="utf-8").replace(
        f'runbook_url: "{RUNBOOK}', f"runbook_url: {json.dumps(runbook_url)[:-1]}"
    )
    write_private(output / RULES.name, rules.encode())
    _give_to_owner(output)
    settings = configuration(addresses, output, alertmanagers, has_certificate=caller is not None)
    if vmagent:
        _adapt_to_vmagent(settings)
        _print_victoria_metrics_flags(output / RULES.name)
    print(json.dumps(settings, indent=2))


def configuration(
    masters: list[str], directory: Path, alertmanagers: tuple[str, ...], *, has_certificate: bool
) -> dict[str, Any]:
    """Build the configuration, with the short intervals that alerts and dashboards expect.

    Args:
        masters: HTTP addresses. Prometheus asks each one for the targets, so any of them may fail.
    """
    scheme = "http"
    tls = {}
    if has_certificate:
        files = {"ca_file": CA_FILE, "cert_file": CERTIFICATE_FILE, "key_file": KEY_FILE}
        paths = {key: str(directory / name) for key, name in files.items()}
        scheme = "https"
        tls = {"tls_config": {**paths, "server_name": MEMBER_HOST}}
    discovery = [
        {"url": f"{scheme}://{address}{TARGETS_PATH}?role={role}", "refresh_interval": "10s", **tls}
        for role in (IdentityKind.MASTER, IdentityKind.AGENT)
        for address in masters
    ]
    settings: dict[str, Any] = {
        "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
        "rule_files": [str(directory / RULES.name)],
    }
    if alertmanagers:
        settings["alerting"] = {"alertmanagers": [{"static_configs": [{"targets": alertmanagers}]}]}
    settings["scrape_configs"] = [
        {"job_name": "trimast", "scheme": scheme, **tls, "http_sd_configs": discovery}
    ]
    return settings


def _adapt_to_vmagent(settings: dict[str, Any]) -> None:
    """Remove the fields that vmagent refuses."""
    del settings["rule_files"]
    del settings["global"]["evaluation_interval"]
    for discovery in settings["scrape_configs"][0]["http_sd_configs"]:
        del discovery["refresh_interval"]


def _print_victoria_metrics_flags(rules: Path) -> None:
    click.echo("Add these flags, or alerts are late and vmagent logs duplicate targets:", err=True)
    for program, flags in VICTORIA_METRICS_FLAGS.items():
        command = [program, *flags]
        if program == "vmalert":
            command.append(f"-rule={rules}")
        click.echo(f"  {shlex.join(command)}", err=True)


def _prefer_names(names: tuple[str, ...], addresses: list[str]) -> list[str]:
    """Return the DNS names of the cluster if they work here, since they outlive every master.

    The addresses are then left out: Prometheus would keep the last response from each for ever.
    """
    if any(resolve_address(name) for name in names):
        return list(names)
    if names:
        click.echo(
            f"This machine cannot resolve {', '.join(names)}, so Prometheus loses the cluster once "
            "all present masters are replaced. Correct its DNS, and repeat this command.",
            err=True,
        )
    return addresses


async def _write_certificate(
    masters: Masters, caller: OwnIdentity, addresses: list[str], directory: Path, user: str
) -> Enrolled:
    """Write the certificate of a viewer: the caller's, or that of `user`. Raises CannotEnroll."""
    key = caller.private_key
    enrolled = None
    if caller.identity.kind is IdentityKind.USER:
        enrolled = await renew(key, caller.authorities_pem, addresses)
    if enrolled is None or enrolled.level == Level.ADMIN:  # A master's owner is an administrator.
        had_key = (directory / KEY_FILE).exists()
        key = load_or_create_key(directory)
        enrolled = None
        # A master would refuse to renew a new key, and log a warning about it.
        if had_key:
            with suppress(EnrollmentRefused):  # The key was revoked, or never enrolled.
                enrolled = await renew(key, caller.authorities_pem, addresses)
        if enrolled is None:
            enrolled = await join(new_user_token(masters, user, Level.VIEWER), key)
    if enrolled.level != Level.VIEWER:
        raise Failed(
            f"Prometheus needs a login of its own, with the level viewer. An "
            f"administrator creates its token: trimast token user {user} --level viewer"
        )
    try:
        enrolled = await renew(key, enrolled.authorities_pem, addresses, next_authority=True)
    except EnrollmentRefused:
        click.echo(
            "Until all masters are upgraded, repeat this after each step of `trimast tls rotate`.",
            err=True,
        )
    write_identity(
        directory,
        authorities_pem=enrolled.authorities_pem,
        certificate_pem=enrolled.certificate_pem,
        key_pem=key_to_pem(key),
    )
    return enrolled


def _give_to_owner(directory: Path) -> None:
    """Let the owner of the directory read its files, which root has just replaced."""
    owner = directory.stat()
    if os.geteuid() == 0 and owner.st_uid:
        for name in (CA_FILE, CERTIFICATE_FILE, KEY_FILE, RULES.name):
            if (directory / name).exists():
                os.chown(directory / name, owner.st_uid, owner.st_gid, follow_symlinks=False)
