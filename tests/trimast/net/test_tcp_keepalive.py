"""The sockets that gRPC hides get TCP keepalives."""

import asyncio
import os
import socket

import psutil

from trimast.net.grpc.channel import open_channel
from trimast.net.grpc.server import new_grpc_server, start_grpc_server
from trimast.net.tcp_keepalive import IDLE_S, UNACKNOWLEDGED_MAX_MS, keep_dialed_alive

ENABLED = (1, IDLE_S, UNACKNOWLEDGED_MAX_MS)


def read_options(descriptor: int) -> tuple[int, int, int]:
    with socket.socket(fileno=os.dup(descriptor)) as connection:
        return (
            connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE),
            connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE),
            connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT),
        )


def test_both_ends_of_a_grpc_connection_get_keepalives() -> None:
    async def story() -> None:
        server = new_grpc_server()
        port = await start_grpc_server(server, host="127.0.0.1", port=0)
        try:
            async with open_channel(f"127.0.0.1:{port}", None) as channel:
                await channel.channel_ready()
                ends = psutil.Process().net_connections("tcp")
                [accepted] = [end.fd for end in ends if end.raddr and port in end.laddr]
                [dialed] = [end.fd for end in ends if port in end.raddr]
                assert read_options(accepted) == ENABLED
                assert read_options(dialed) != ENABLED
                keep_dialed_alive(port)
                assert read_options(dialed) == ENABLED
                assert not os.get_blocking(dialed)
        finally:
            await server.stop(None)

    asyncio.run(story())
