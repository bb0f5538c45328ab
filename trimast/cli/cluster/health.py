"""`trimast health`: a readiness probe of a master or an agent, for scripts and containers."""

import json
import os
import ssl
import time
from contextlib import suppress
from http import HTTPStatus
from typing import Final
from urllib.parse import urlsplit

import click

from trimast.auth.known_clusters import IDENTITY_VARIABLE, default_machine_directory, read_settings
from trimast.cli.errors import Failed, InvalidUsage
from trimast.model.addresses import join_host_port, local_host
from trimast.net.short_http import HttpResponse, ShortConnection

MASTER: Final = "127.0.0.1:5050"
RETRY_INTERVAL_S: Final = 0.2


@click.command()
@click.argument("url", required=False)
@click.option(
    "--timeout", "timeout_s", type=click.FloatRange(min=0.1), default=5.0, show_default=True
)
@click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(min=0),
    default=0.0,
    metavar="SECONDS",
    help="Repeat the check for this long, until the process is ready.",
)
def health(url: str | None, timeout_s: float, wait_s: float) -> None:
    """Exit with 0 if the master or agent at URL is ready; otherwise print why and exit with 1.

    URL defaults to the master or else the agent that has been set up on this machine, and otherwise
    to 127.0.0.1:5050. The default path is /ready; URL/health only checks that the process responds.
    Without a scheme, HTTPS and HTTP are tried.
    """
    url = url or _find_own_address()
    deadline_s = time.monotonic() + wait_s
    while time.monotonic() < deadline_s:
        with suppress(Failed):
            _probe(url, timeout_s)
            return
        time.sleep(RETRY_INTERVAL_S)
    _probe(url, timeout_s)


def _find_own_address() -> str:
    """Return the address on which the process from `trimast init` or `trimast join` listens."""
    for kind, setting, port in (("master", "host", 5050), ("agent", "http_host", 5051)):
        with suppress(OSError, ValueError, KeyError):
            settings = read_settings(default_machine_directory() / kind / "settings.toml", kind)
            return join_host_port(local_host(settings[setting]), settings.get("http_port", port))
    return MASTER


def _probe(url: str, timeout_s: float) -> None:
    """Print that the process is ready, or raise Failed."""
    addresses = _endpoint_urls(url)
    for address in addresses:
        try:
            response = _get(address, timeout_s)
        except (OSError, ValueError) as error:
            is_unreachable = isinstance(error, ConnectionRefusedError | TimeoutError)
            # The addresses differ only in their scheme, so none helps if the port is unreachable.
            if is_unreachable or address == addresses[-1]:
                raise Failed(f"no response from {address}: {error}") from None
            continue
        if response.status != 200:
            raise Failed(f"not ready: {_reason(response)}")
        click.echo("ready")
        return


def _get(url: str, timeout_s: float) -> HttpResponse:
    """Send a GET request. Raises OSError, ValueError."""
    parts = urlsplit(url)
    host = parts.hostname or ""
    context = None
    default_port = 80
    if parts.scheme == "https":
        context = _unverified_context()
        default_port = 443
    address = join_host_port(host, parts.port or default_port)
    target = f"{parts.path}?{parts.query}".removesuffix("?")
    with ShortConnection(address, context, host, timeout_s) as connection:
        return connection.ask("GET", target, timeout_s=timeout_s)


def _unverified_context() -> ssl.SSLContext:
    """Skip verification: no secret is sent, and the response affects only the exit code."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def _endpoint_urls(url: str) -> list[str]:
    """Return the URLs to try, the more likely one first."""
    schemes = ["http", "https"]
    if os.environ.get(IDENTITY_VARIABLE):
        schemes = ["https", "http"]
    wrong = InvalidUsage(f"{url} is not a valid address (example: {MASTER})")
    if "://" not in url:
        url = f"//{url}"  # Without the slashes, `urlsplit` finds no host.
    try:
        parts = urlsplit(url)
    except ValueError:
        raise wrong from None
    if parts.scheme not in {"", *schemes} or not parts.netloc:
        raise wrong
    if parts.path in {"", "/"}:
        parts = parts._replace(path="/ready")
    if parts.scheme:
        return [parts.geturl()]
    return [parts._replace(scheme=scheme).geturl() for scheme in schemes]


def _reason(response: HttpResponse) -> str:
    with suppress(ValueError, KeyError, TypeError):
        return str(json.loads(response.body)["error"])
    with suppress(ValueError):
        return f"{response.status} {HTTPStatus(response.status).phrase}"
    return str(response.status)
