#!/usr/bin/env bash
# SeaweedFS 4.18: the S3 keys `a/b` and `a\b` name the same object.
#
# In S3, a backslash is an ordinary character of a key. Here, both writes succeed, and the second replaces the first.
# A program that copies a directory must escape backslashes itself.
#
# Fails if a later version behaves in another way. Needs micromamba, curl and the default ports of SeaweedFS on
# loopback, and takes about a minute.
set -euo pipefail
directory=$(mktemp -d)
trap 'kill -9 $(jobs -p) || true; wait; rm -rf "$directory"' EXIT
micromamba create -qy -p "$directory/env" -c conda-forge seaweedfs=4.18
cd "$directory"
echo '{"identities": [{"name": "anonymous", "actions": ["Admin"]}]}' >s3.json
env -i env/bin/weed server -s3 -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.peers=none -master.telemetry=false \
    -master.volumeSizeLimitMB=64 -volume.max=32 -s3.config=s3.json &>log &
request() {
    curl -fsS --noproxy '*' --retry 60 --retry-delay 1 --retry-connrefused -H 'Content-Type: text/plain' "$@"
}
bucket=http://127.0.0.1:8333/bucket
request -X PUT $bucket
request -X PUT -d slash $bucket/a/b
request -X PUT -d backslash $bucket/a%5Cb
contents=$(request $bucket/a/b)
echo "a/b contains: $contents"
[ "$contents" = backslash ]
