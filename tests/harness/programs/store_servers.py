"""SeaweedFS for S3, Azurite for Azure, and mounts of rclone. `make test-long` installs them."""

import base64
import hmac
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from email.utils import formatdate
from http.client import HTTPConnection
from pathlib import Path
from typing import Final

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests.harness.conditions import eventually
from tests.harness.replication.real_cluster import free_ports

PROGRAMS: Final = Path(os.environ.get("STORE_SERVERS") or Path(sys.prefix) / "stores") / "bin"
_ACCOUNT: Final = "lab"
_SECRET: Final = base64.b64encode(b"right").decode()
_WRONG_SECRET: Final = base64.b64encode(b"wrong").decode()


class _Program:
    """The process of a server, which can be started again with its data."""

    def __init__(self, command: list[str], directory: Path, **variables: str) -> None:
        assert (PROGRAMS / command[0]).exists(), f"{command[0]} is missing; run: make test-long"
        self._command = command
        self._directory = directory
        self._environment = {"PATH": str(PROGRAMS), "HOME": str(directory), **variables}
        self.start()

    def start(self) -> None:
        with (self._directory / f"{self._command[0]}.log").open("a") as log:
            self.process = subprocess.Popen(
                self._command, cwd=self._directory, env=self._environment, stdout=log, stderr=log
            )

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


@dataclass(frozen=True)
class StoreServer:
    """A server with a bucket at `url`, and the variables of its clients."""

    url: str
    environment: dict[str, str]
    wrong_environment: dict[str, str]
    program: _Program

    @contextmanager
    def paused(self) -> Iterator[None]:
        self.program.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.program.process.send_signal(signal.SIGCONT)

    @contextmanager
    def killed(self) -> Iterator[None]:
        """Start the server again after the block, without waiting until it is ready."""
        self.program.close()
        try:
            yield
        finally:
            self.program.start()


@contextmanager
def seaweedfs(directory: Path) -> Iterator[StoreServer]:
    """Run a server whose clients have only a profile."""
    credentials = [{"accessKey": _ACCOUNT, "secretKey": _SECRET}]
    identity = {"name": _ACCOUNT, "credentials": credentials, "actions": ["Admin"]}
    (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    ports = free_ports(8)
    port = ports[-1]
    command = ["weed", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"]
    command += ["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-master.peers=none"]
    command += ["-master.volumeSizeLimitMB=64", "-volume.max=32", "-master.telemetry=false"]
    for part in ("s3", "master", "volume", "filer"):
        command += [f"-{part}.port={ports.pop()}", f"-{part}.port.grpc={ports.pop()}"]
    endpoint = f"http://127.0.0.1:{port}"
    config = directory / "config"
    with config.open("w") as file:
        for name, secret in (("right", _SECRET), ("wrong", _WRONG_SECRET)):
            file.write(f"[profile {name}]\nendpoint_url = {endpoint}\n")
            file.write(f"aws_access_key_id = {_ACCOUNT}\naws_secret_access_key = {secret}\n")
    request = AWSRequest("PUT", f"{endpoint}/results")
    S3SigV4Auth(Credentials(_ACCOUNT, _SECRET), "s3", "us-east-1").add_auth(request)
    with closing(_Program(command, directory)) as program:
        _create_bucket(port, "/results", dict(request.headers))
        yield StoreServer(
            url="s3://results",
            environment={"AWS_CONFIG_FILE": str(config), "AWS_PROFILE": "right"},
            wrong_environment={"AWS_PROFILE": "wrong"},
            program=program,
        )


@contextmanager
def azurite(directory: Path) -> Iterator[StoreServer]:
    """Run a server whose clients have only a connection string."""
    [port] = free_ports(1)
    command = ["azurite-blob", "--blobPort", str(port), "--silent", "--disableTelemetry"]
    path = f"/{_ACCOUNT}/results"
    headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
    signed_headers = [f"{name}:{value}" for name, value in headers.items()]
    signed = ["PUT", *[""] * 11, *signed_headers, f"/{_ACCOUNT}{path}", "restype:container"]
    signature = hmac.digest(base64.b64decode(_SECRET), "\n".join(signed).encode(), "sha256")
    headers["Authorization"] = f"SharedKey {_ACCOUNT}:{base64.b64encode(signature).decode()}"
    variable = "AZURE_STORAGE_CONNECTION_STRING"
    address = f"BlobEndpoint=http://127.0.0.1:{port}/{_ACCOUNT};AccountName={_ACCOUNT}"
    with closing(_Program(command, directory, AZURITE_ACCOUNTS=f"{_ACCOUNT}:{_SECRET}")) as program:
        _create_bucket(port, f"{path}?restype=container", headers)
        yield StoreServer(
            url="az://results",
            environment={variable: f"{address};AccountKey={_SECRET}"},
            wrong_environment={variable: f"{address};AccountKey={_WRONG_SECRET}"},
            program=program,
        )


@contextmanager
def rclone_mount(remote: Path, mount_point: Path, *options: str) -> Iterator[Path]:
    """Mount a directory with caches of its own, as one machine would mount a bucket."""
    mount_point.mkdir()
    command = ["rclone", "mount", str(remote), str(mount_point), *options]
    path = f"{PROGRAMS}:{os.environ['PATH']}"  # rclone runs fusermount3.
    with closing(_Program(command, mount_point.parent, PATH=path)):
        assert eventually(mount_point.is_mount), "see rclone.log; it needs fuse3 and /dev/fuse"
        try:
            yield mount_point
        finally:
            subprocess.run(["fusermount3", "-uz", str(mount_point)], check=True)


def _create_bucket(port: int, path: str, headers: dict[str, str]) -> None:
    def is_created() -> bool:
        with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
            connection.request("PUT", path, headers=headers)
            with connection.getresponse() as response:
                return response.status in (200, 201)

    assert eventually(is_created, retry_on=(OSError,))
