"""Opens the web page in a real browser, and fails on any error."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Page, sync_playwright

CHROMIUM = shutil.which("chromium")
HEADLESS_CHROMIUM = shutil.which("chromium-headless-shell") or CHROMIUM
"""The headless shell has the same engine, and does not start the user interface of a browser."""
RELOAD_IF_ABORTED = (
    "addEventListener('error', (event) => event.target.tagName && location.reload(), true)"
)

needs_browser = pytest.mark.skipif(CHROMIUM is None, reason="needs Debian's package chromium")


@contextmanager
def a_page(address: str) -> Iterator[Page]:
    """Open the web UI of a master. Fail on script errors, and on requests to other hosts."""
    faults: list[str] = []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=HEADLESS_CHROMIUM, args=["--no-sandbox", "--disable-gpu"]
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
            if urlsplit(url).hostname != "127.0.0.1":
                faults.append(url)

        page.goto(f"http://{address}/")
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
