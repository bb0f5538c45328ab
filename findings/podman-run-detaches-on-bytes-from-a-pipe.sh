#!/usr/bin/env bash
# podman 4.3.1 (Debian 12): `podman run --interactive` obeys its detach keys without a terminal, depending on timing.
#
# The container copies its input and exits with 3. If a pipe delivers the bytes of Ctrl-P and Ctrl-Q in one piece, they reach
# the container: 4 bytes arrive, and the exit code is 3. If it delivers the same bytes one by one, `podman run` exits with 0
# after 1 byte. An empty `--detach-keys` prevents that.
#
# Fails if a later version behaves in another way. Needs root, Debian 12, runc, and the packages that podman depends on.
set -euo pipefail
directory=$(mktemp -d)
cd "$directory"
podman=("$directory/package/usr/bin/podman" "--root=$directory/store" "--runroot=$directory/run")
podman+=(--storage-driver=vfs --runtime=runc)
trap '"${podman[@]}" rm --all --force --time=0 >/dev/null; rm -rf "$directory"' EXIT
apt-get download -qq podman=4.3.1+ds1-8+deb12u1+b3 busybox-static=1:1.35.0-4+deb12u1+b1
dpkg -x podman_*.deb package
dpkg -x busybox-static_*.deb root

at_once() {
    printf 'a\020\021b'
}

one_by_one() {
    for byte in a '\020' '\021' b; do
        printf "$byte"
        sleep 3
    done
}

# Prints the exit code of `podman run` and the number of bytes that came back.
copy() {
    local code=0
    "${podman[@]}" run --interactive "$@" --network=none --ulimit nofile=1024:1024 --ulimit nproc=1000:1000 \
        --rootfs "$directory/root" /bin/busybox sh -c '/bin/busybox cat; exit 3' >copied || code=$?
    echo "$code $(wc -c <copied)"
}

"${podman[@]}" --version
together=$(copy < <(at_once))
apart=$(copy < <(one_by_one))
disabled=$(copy --detach-keys= < <(one_by_one))
echo "exit code and bytes: in one piece $together; one by one $apart; without detach keys $disabled"
[[ $together == "3 4" && $apart == "0 1" && $disabled == "3 4" ]]
