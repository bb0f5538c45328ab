#!/usr/bin/env bash
# podman 4.3.1 (Debian 12): `podman run` exits with 0 on an early SIGTERM, and leaves its container running.
#
# podman forwards signals only some time after the OCI runtime has started the container. A wrapper of runc that returns
# late widens this interval. The container would exit with 5 on SIGTERM. Within the interval, the signal never reaches it,
# and `podman run` exits with 0. After the interval, the same signal results in 5.
#
# Fails if a later version behaves in another way. Needs root, Debian 12, runc, and the packages that podman depends on.
set -euo pipefail
directory=$(mktemp -d)
cd "$directory"
podman=("$directory/package/usr/bin/podman" "--root=$directory/store" "--runroot=$directory/run")
podman+=(--storage-driver=vfs "--runtime=$directory/runc")
trap '"${podman[@]}" rm --all --force --time=0 >/dev/null; rm -rf "$directory"' EXIT
apt-get download -qq podman=4.3.1+ds1-8+deb12u1+b3 busybox-static=1:1.35.0-4+deb12u1+b1
dpkg -x podman_*.deb package
dpkg -x busybox-static_*.deb root

cat >runc <<SCRIPT
#!/bin/sh
$(command -v runc) "\$@" || exit
case " \$* " in *" start "*) sleep 3; esac
SCRIPT
chmod +x runc

# Sends SIGTERM this many seconds after the container is ready, and prints the exit code of `podman run`.
terminate_after() {
    rm -f root/ready
    "${podman[@]}" run --network=none --ulimit nofile=1024:1024 --ulimit nproc=1000:1000 --rootfs "$directory/root" \
        /bin/busybox sh -c 'trap "exit 5" TERM; : >/ready; while :; do /bin/busybox sleep 0.1; done' >/dev/null &
    timeout 30 sh -c 'until [ -e root/ready ]; do sleep 0.05; done'
    sleep "$1"
    kill -TERM $!
    wait $! && echo 0 || echo $?
}

"${podman[@]}" --version
late=$(terminate_after 6)
early=$(terminate_after 0)
# runc knows the container, whose start podman has not recorded.
state=$(runc state "$("${podman[@]}" ps --latest --quiet --no-trunc)" | grep -o '"status": "[a-z]*"')
echo "late: exit code $late; early: exit code $early, and the container has $state"
[[ $late == 5 && $early == 0 && $state == *running* ]]
