#!/bin/sh
# Installs Debian packages for tests, as root: tests/install_packages.sh PACKAGE...
#
# Debian starts the services of new packages, and enables them for the next boot. Tests start their own servers on
# loopback, so this script prevents both.
set -eu

policy=/usr/sbin/policy-rc.d
saved_policy=$policy.before-trimast
preset=/run/systemd/system-preset/00-trimast-tests.preset

restore() {
    rm -f "$preset"
    if grep -qs TRIMAST_INSTALLS_PACKAGES "$policy"; then
        rm "$policy"
    fi
    if [ -e "$saved_policy" ]; then
        mv "$saved_policy" "$policy"
    fi
}

echo "Installing these Debian packages, without starting or enabling their services: $*"
apt-get update -q

# An earlier run may have been killed.
restore
trap restore EXIT
trap 'exit 1' HUP INT TERM

if [ -e "$policy" ]; then
    mv "$policy" "$saved_policy"
fi
# This policy applies only to our call of apt-get, so it does no harm if SIGKILL leaves it behind.
cat >"$policy" <<EOF
#!/bin/sh
[ -z "\$TRIMAST_INSTALLS_PACKAGES" ] || exit 101
[ ! -x $saved_policy ] || exec $saved_policy "\$@"
EOF
chmod 755 "$policy"
mkdir -p "$(dirname "$preset")"
echo 'disable *' >"$preset"

TRIMAST_INSTALLS_PACKAGES=1 DEBIAN_FRONTEND=noninteractive \
    apt-get install -qy --no-install-recommends --no-upgrade --no-remove "$@"
