"""Describes the instances of a gang, and the nodes of a job with `nodes`, to each other.

See docs/decisions/0203-programs-on-several-nodes.md.
"""

from collections.abc import Mapping, Sequence
from typing import Final
from zlib import crc32

NODE_KEY: Final = ".node-key"
"""The name and the file of the secret that the nodes of one attempt share. No user can take it."""
NODE_LOST_EXIT_CODE: Final = 198
"""The first node exits with this code if it has lost another node. The job then starts again."""
_RENDEZVOUS_PORTS: Final = range(20_000, 30_000)
"""These are below the default ports of agents, and below the ephemeral ports of Linux."""
_HOST_FILE_VARIABLES: Final = (
    *("HYDRA_HOST_FILE", "I_MPI_HYDRA_HOST_FILE"),
    *("OMPI_MCA_orte_default_hostfile", "PRTE_MCA_prte_default_hostfile"),
)


def split_peer(peer: str) -> tuple[str, str]:
    """Return the host, and the port or "". An IPv6 address is in brackets if a port follows."""
    if not peer.startswith("[") and peer.count(":") != 1:
        return peer, ""
    host, _, port = peer.rpartition(":")
    return host.strip("[]"), port


def describe_rendezvous(job: str, attempt: int, first_peer: str) -> dict[str, str]:
    """Return the variables with the address at which the processes of PyTorch meet."""
    host, port = split_peer(first_peer)
    position = crc32(f"{job}.{attempt}".encode()) % len(_RENDEZVOUS_PORTS)
    return {"MASTER_ADDR": host, "MASTER_PORT": port or str(_RENDEZVOUS_PORTS[position])}


def describe_rank(
    rendezvous: Mapping[str, str], number: int, peers: Sequence[str]
) -> dict[str, str]:
    """Return the variables that keep the instances of a gang from running as independent copies."""
    remedy = "(submit MPI programs with --nodes, and start them with mpiexec)"
    # No file has this name, and launchers split some values at commas and spaces.
    host_file = "submit-MPI-programs-with--nodes"
    return {
        "RANK": str(number),
        "WORLD_SIZE": str(len(peers)),
        "GROUP_RANK": str(number),
        "PET_NNODES": str(len(peers)),
        "PET_NODE_RANK": str(number),
        **{f"PET_{name}": value for name, value in rendezvous.items()},
        # The rendezvous c10d would go by the name of the machine, which may stand for loopback.
        "PET_RDZV_CONF": f"is_host={int(number == 0)}",
        "PET_LOCAL_ADDR": split_peer(peers[number])[0],
        # Without a process manager, each instance of an MPI program would be rank 0 of 1. With
        # these values, MPICH, Open MPI 4 and Open MPI 5 fail instead.
        "PMI_PORT": f"{remedy}:1",
        "OMPI_MCA_ess_singleton_server": f"file:{remedy}",
        "PMIX_NAMESPACE": "use-mpiexec",
        "MPIR_CVAR_PMI_VERSION": "1",  # Otherwise MPICH takes the previous variable for PMIx.
        # An mpiexec would start one world in each instance.
        **dict.fromkeys(_HOST_FILE_VARIABLES, host_file),
    }


def distribute_tasks(tasks: int, nodes: int) -> Sequence[int]:
    """Return the number of tasks on each node. The first nodes get the remainder."""
    return [tasks // nodes + int(node < tasks % nodes) for node in range(nodes)]
