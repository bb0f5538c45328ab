"""Offline provisioning: the identities of a new cluster, as one file per machine.

The authority is the same as that of `trimast init`. The first leader stores it in the registry.
"""

import json
from base64 import b64decode, b64encode
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory

from trimast.edge.tls.files import CERTIFICATE_FILE, TlsFilesRefused
from trimast.edge.tls.founding import bootstrap_identities
from trimast.edge.tls.identity_folder import write_private
from trimast.model.access import Level


def provision_cluster(
    target: Path, cluster: str, masters: Mapping[str, Mapping[str, str]], days: int
) -> None:
    """Create an authority, and write the identities of a new cluster to `target`.

    `masters/` gets a file per master and `agents/` a join token for all agents. `admin/` and
    `monitoring/` are the identity directories of an administrator and a viewer.

    Args:
        masters: the "raft", "grpc" and "http" addresses of each master, by id.
        days: validity of the join token and of the client certificates.

    Raises:
        OSError
    """
    for directory in (target, target / "masters", target / "agents"):
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    clients = {
        "admin": (target / "admin", Level.ADMIN),
        "monitoring": (target / "monitoring", Level.VIEWER),
    }
    with TemporaryDirectory() as temporary:
        identities = {name: (Path(temporary, name), where) for name, where in masters.items()}
        token = bootstrap_identities(cluster, identities, clients, days=days)
        for name, (directory, _) in identities.items():
            write_private(target / "masters" / name, identity_to_json(directory))
    write_private(target / "agents" / "token", f"{token}\n".encode())


def identity_to_json(folder: Path) -> bytes:
    """Return all files of an identity directory as JSON. Raises OSError."""
    files = {path.name: b64encode(path.read_bytes()).decode() for path in folder.iterdir()}
    return json.dumps(files, indent=2, sort_keys=True).encode()


def unpack_identity(provisioned: Path, folder: Path) -> None:
    """Create the folder, unless it has a certificate already.

    Raises:
        TlsFilesRefused
    """
    if (folder / CERTIFICATE_FILE).exists():
        return
    try:
        texts = json.loads(provisioned.read_text())
        files = {name: b64decode(text) for name, text in texts.items()}
        certificate = files.pop(CERTIFICATE_FILE)
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name, content in files.items():
            write_private(folder / Path(name).name, content)
        # Write the certificate last, so that an interrupted start is repeated.
        write_private(folder / CERTIFICATE_FILE, certificate)
    except (KeyError, ValueError, AttributeError, TypeError) as error:
        why = "this file was not written by `trimast tls provision`"
        raise TlsFilesRefused(f"{provisioned}: {why}") from error
    except OSError as error:
        raise TlsFilesRefused(f"{error.filename}: {error.strerror}") from error
