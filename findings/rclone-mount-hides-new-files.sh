#!/usr/bin/env bash
# rclone 1.73.3: with default options, a mount does not find a file that another machine has written, even by its name.
#
# Lookups are served from the listing of the directory, which is cached for five minutes. Neither fsync of the directory
# nor a write to it refreshes the listing. SIGHUP does. A reader must not take ENOENT for proof that a file is gone.
#
# Fails if a later version behaves in another way. Needs micromamba, fusermount3 and access to /dev/fuse, and takes
# about a minute.
set -euo pipefail
directory=$(mktemp -d)
trap 'fusermount3 -uz "$directory/mount" || true; kill -9 $(jobs -p) 2>/dev/null || true; wait; rm -rf "$directory"' EXIT
micromamba create -qy -p "$directory/env" -c conda-forge rclone=1.73.3
cd "$directory"
mkdir remote mount
env/bin/rclone mount remote mount --config /dev/null &
timeout 30 sh -c 'until mountpoint -q mount; do sleep 0.1; done'
ls mount
echo 42 >remote/new
echo 1 >mount/other
sync mount
sleep 10
[ ! -e mount/new ]
echo "after 10 s, the mount still lacks the file"
kill -HUP $!
timeout 30 sh -c 'until [ -e mount/new ]; do sleep 0.1; done'
echo "after SIGHUP, it contains: $(cat mount/new)"
