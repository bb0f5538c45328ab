"""Opens the web page in a real browser, and fails on any error."""

import os
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Page, sync_playwright

from trimast.model.addresses import is_loopback

CHROMIUM = shutil.which("chromium")
HEADLESS_CHROMIUM = shutil.which("chromium-headless-shell") or CHROMIUM
"""The headless shell has the same engine, and does not start the user interface of a browser."""
RELOAD_IF_ABORTED = (
    "addEventListener('error', (event) => event.target.tagName && location.reload(), true)"
)

needs_browser = pytest.mark.skipif(CHROMIUM is None, reason="needs Debian's package chromium")


def trust_authority(home: Path, certificate: Path) -> None:
    """Make a browser with this `HOME` trust a CA, as its user would in the settings."""
    database = home / ".pki" / "nssdb"
    database.mkdir(parents=True)
    certutil = ["certutil", "-d", f"sql:{database}"]
    subprocess.run([*certutil, "-N", "--empty-password"], check=True)
    subprocess.run([*certutil, "-A", "-t", "C,,", "-n", "cluster", "-i", certificate], check=True)


@contextmanager
def a_page(address: str, variables: Mapping[str, str] | None = None) -> Iterator[Page]:
    """Open the web UI of a master. Fail on script errors, and on requests to other hosts.

    Args:
        address: The master's `host:port`, or a link from `trimast web --link`.
        variables: Additions to the environment of the browser.
    """
    faults: list[str] = []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=HEADLESS_CHROMIUM,
            args=["--no-sandbox", "--disable-gpu"],
            env={**os.environ, **(variables or {})},
        )
        page = browser.new_context().new_page()
        # Chromium aborts all requests whenever another test creates a network interface.
        page.add_init_script(RELOAD_IF_ABORTED)
        page.on("pageerror", lambda error: faults.append(str(error)))
        page.on("dialog", lambda dialog: faults.append(dialog.message))
        page.on("request", lambda request: check_host(request.url))
        page.on("websocket", lambda socket: check_host(socket.url))
        # The browser reports unreachable masters and refused requests, which the page shows.
        page.on(
            "console",
            lambda message: (
                faults.append(f"{message.text} {message.location}")
                if message.type in {"error", "warning"}
                and "WebSocket" not in message.text
                and "ERR_NETWORK_CHANGED" not in message.text
                and "/v1/" not in message.location["url"]
                else None
            ),
        )

        def check_host(url: str) -> None:
            if not is_loopback(urlsplit(url).hostname or ""):
                faults.append(url)

        page.goto(address if "://" in address else f"http://{address}/")
        try:
            yield page
        except Exception as error:
            error.add_note(f"The browser has reported: {faults}")
            raise
        browser.close()
    assert faults == []


def open_view(page: Page, name: str) -> None:
    """Open a view and wait for it, since the previous view may have links of the same names."""
    views = page.get_by_role("navigation", name="views")
    views.get_by_role("link", name=name).click()
    views.locator("a[aria-current=page]", has_text=name).wait_for()
