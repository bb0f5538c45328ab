"""`trimast prometheus`: prints a Prometheus configuration that scrapes a cluster."""

import json
from pathlib import Path
from typing import Any, Final

import click

from trimast.auth.identity_directory import CA_FILE, CERTIFICATE_FILE, KEY_FILE
from trimast.cli.cluster.agents import agent_rows
from trimast.cli.cluster.masters import master_rows
from trimast.cli.connection import Masters, masters_options, resolve_masters
from trimast.cli.errors import run_async
from trimast.model.identity import IdentityKind, host_name_of

RULES: Final = Path(__file__).with_name("alerts.yml").resolve()
"""The alerting rules of `deploy/prometheus/`, which every installation includes."""
_JOB: Final = "trimast"
"""The label `job` that the alerts select."""


@click.command()
@masters_options
def prometheus(master: str | None, directory: Path | None, timeout_s: float) -> None:
    """Print a Prometheus configuration that scrapes all masters and agents.

    Run this on the Prometheus host, logged in as a dedicated user with the viewer level. Run it
    again after machines have joined.
    """
    masters = resolve_masters(master, directory, timeout_s)
    print(json.dumps(run_async(lambda: _configuration(masters)), indent=2))


async def _configuration(masters: Masters) -> dict[str, Any]:
    """Build the configuration, with the short intervals that alerts and dashboards expect."""
    found = {
        IdentityKind.MASTER: [row["http"] for row in await master_rows(masters)],
        IdentityKind.AGENT: [row["http"] for row in await agent_rows(masters)],
    }
    return {
        "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
        "rule_files": [str(RULES)],
        "scrape_configs": [_job(masters, kind, found[kind]) for kind in found],
    }


def _job(masters: Masters, kind: IdentityKind, addresses: list[str]) -> dict[str, Any]:
    identity = masters.own_identity()
    cluster = "trimast" if identity is None else identity.identity.cluster
    labels = {"job": _JOB, "role": kind, "cluster": cluster}
    job: dict[str, Any] = {
        "job_name": f"{_JOB}-{kind}s",
        "static_configs": [{"targets": sorted(filter(None, addresses)), "labels": labels}],
    }
    if identity is not None:
        job["scheme"] = "https"
        job["tls_config"] = {
            "ca_file": str(identity.directory / CA_FILE),
            "cert_file": str(identity.directory / CERTIFICATE_FILE),
            "key_file": str(identity.directory / KEY_FILE),
            "server_name": host_name_of(kind),
        }
    return job
