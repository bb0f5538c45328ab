"""Rules for listening addresses: loopback without TLS, and ports that browsers block."""

from typing import Final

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


# Ports that browsers block with ERR_UNSAFE_PORT.
#
# Source: https://fetch.spec.whatwg.org/#port-blocking

REFUSED_BY_BROWSERS: Final = frozenset(
    [
        *(1, 7, 9, 11, 13, 15, 17, 19, 20, 21, 22, 23, 25, 37, 42, 43, 53, 69, 77, 79, 87, 95),
        *(101, 102, 103, 104, 109, 110, 111, 113, 115, 117, 119, 123, 135, 137, 139, 143, 161, 179),
        *(389, 427, 465, 512, 513, 514, 515, 526, 530, 531, 532, 540, 548, 554, 556, 563, 587, 601),
        *(636, 989, 990, 993, 995, 1719, 1720, 1723, 2049, 3659, 4045, 4190, 5060, 5061, 6000),
        *(6566, 6665, 6666, 6667, 6668, 6669, 6679, 6697, 10080),
    ]
)
