#!/usr/bin/env bash
# podman 4.3.1 (Debian 12): the layers of a failed pull stay in the store, and pruning does not free them.
#
# A registry serves the first layer of a valid image, and then becomes unavailable. Afterwards, `podman images --all`
# lists nothing, and `podman system prune --all` prints "Total reclaimed space: 0B". The 8 MiB of that layer are still
# on the disk. They are freed once the pull is completed, and its image is removed.
#
# Fails if a later version behaves in another way. Needs root, Debian 12, and the packages that podman depends on.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
apt-get download -qq podman=4.3.1+ds1-8+deb12u1+b3
dpkg -x podman_*.deb package

unshare --mount python3 - <<'PYTHON'
import hashlib, io, json, socket, subprocess, tarfile, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

store = Path("store").absolute()
blobs = {}
is_back = False


def add_blob(kind, data):
    digest = "sha256:" + hashlib.sha256(data).hexdigest()
    blobs[digest] = data
    return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": digest, "size": len(data)}


def add_layer(name):
    member = tarfile.TarInfo(name)
    member.size = 8 << 20
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        archive.addfile(member, io.BytesIO(bytes(member.size)))
    return add_blob("layer.v1.tar", packed.getvalue())


def podman(*arguments):
    command = ["package/usr/bin/podman", f"--root={store}", f"--runroot={store}-run", *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=120)


def count_kept_mib():
    return sum(path.stat().st_size for path in store.rglob("first")) >> 20


class Registry(BaseHTTPRequestHandler):
    def handle(self):
        if self.connection.recv(1, socket.MSG_PEEK) == b"G":  # podman tries TLS first.
            super().handle()

    def do_GET(self):
        name = self.path.rpartition("/")[2]
        if name == layers[1]["digest"] and not is_back:
            while count_kept_mib() < 8:
                time.sleep(0.1)
            self.send_error(503)
            return
        self.send_response(200)
        self.send_header("Content-Type", "application/vnd.oci.image.manifest.v1+json")
        self.end_headers()
        self.wfile.write(blobs.get(name, b""))

    def log_message(self, *arguments):
        pass


layers = [add_layer("first"), add_layer("second")]
rootfs = {"type": "layers", "diff_ids": [layer["digest"] for layer in layers]}
config = add_blob("config.v1+json", json.dumps({"os": "linux", "rootfs": rootfs}).encode())
blobs["latest"] = json.dumps({"schemaVersion": 2, "config": config, "layers": layers}).encode()
server = ThreadingHTTPServer(("127.0.0.1", 0), Registry)
threading.Thread(target=server.serve_forever, daemon=True).start()
image = f"127.0.0.1:{server.server_port}/app"

print(podman("--version").stdout.strip())
assert "503" in podman("pull", "--tls-verify=false", image).stderr
assert podman("images", "--all", "--quiet").stdout == ""
# Networks are not a part of the store, and those of the machine must not be pruned.
pruned = podman(f"--network-config-dir={store}-networks", "system", "prune", "--all", "--force")
print(f"{pruned.stdout.strip()}; {count_kept_mib()} MiB kept")
assert "space: 0B" in pruned.stdout and count_kept_mib() == 8

is_back = True
podman("pull", "--tls-verify=false", image).check_returncode()
podman("rmi", image).check_returncode()
print(f"After a complete pull and rmi: {count_kept_mib()} MiB kept")
assert count_kept_mib() == 0
PYTHON
