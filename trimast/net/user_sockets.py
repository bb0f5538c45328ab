"""Creates sockets on behalf of a Unix user."""

import os
import socket

from aiohttp import AddrInfoType


def create_socket_as(uid: int, address: AddrInfoType) -> socket.socket:
    """Return an unconnected socket that belongs to this uid. Raises OSError.

    Our servers on loopback identify a client by the owner of its socket. A socket
    of root would get root's access there.
    """
    connection = socket.socket(*address[:3])
    try:
        if os.geteuid() == 0:
            os.fchown(connection.fileno(), uid, -1)
    except OSError:
        connection.close()
        raise
    return connection
