"""Rejects non-loopback addresses for processes that cannot authenticate their clients."""

from trimast.model.addresses import is_loopback


def check_may_listen(setting: str, host: str, *, is_open: bool) -> None:
    """Raise ValueError for a non-loopback host, unless the operator allows open ports."""
    if is_open or is_loopback(host):
        return
    raise ValueError(
        f"{setting} {host or '(every address)'} is open to other machines, and without a"
        " certificate every client that reaches it controls tasks and reads their files and"
        " secrets. Create a certificate with `trimast init` or `trimast join`, or listen on"
        " 127.0.0.1. On a network that you trust as a whole, you can also set --open"
    )
