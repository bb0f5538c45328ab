#!/usr/bin/env bash
# rclone 1.73.3: with `--vfs-cache-mode writes`, fsync and close succeed before a file is uploaded.
#
# The upload begins five seconds after the file was closed. Until it is over, the only copy is in the local cache, so a
# program that has synced the file and its directory still loses it with its machine.
#
# Fails if a later version behaves in another way. Needs micromamba, fusermount3 and access to /dev/fuse, and takes
# about a minute.
set -euo pipefail
directory=$(mktemp -d)
trap 'fusermount3 -uz "$directory/mount" || true; kill -9 $(jobs -p) 2>/dev/null || true; wait; rm -rf "$directory"' EXIT
micromamba create -qy -p "$directory/env" -c conda-forge rclone=1.73.3
cd "$directory"
mkdir remote mount
env/bin/rclone mount remote mount --config /dev/null --cache-dir cache --vfs-cache-mode writes &
timeout 30 sh -c 'until mountpoint -q mount; do sleep 0.1; done'
echo 42 | dd of=mount/result conv=fsync status=none
sync mount
[ ! -e remote/result ]
echo "after fsync and close, the remote lacks the file"
timeout 30 sh -c 'until [ -e remote/result ]; do sleep 0.1; done'
echo "later, it contains: $(cat remote/result)"
