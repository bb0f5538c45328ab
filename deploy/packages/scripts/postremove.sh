#!/bin/sh
# dpkg passes what it does; rpm passes how many versions are left. Only dpkg has a purge: with rpm, data, settings and
# the user stay.
set -e
case "$1" in remove | purge | 0) ;; *) exit 0 ;; esac
data=/var/lib/trimast

# Runs an action of `find` on the data. -xdev alone would enter a bind mount of the same file system.
outside_mounts() {
    find "$data" -xdev -type d -exec mountpoint -q {} \; -prune -o "$@"
}

# A mounted file system may be shared with other machines, as for backups.
delete_data() {
    if grep -qs /trimast /proc/self/mountinfo; then
        outside_mounts ! -type d -execdir rm -f {} +
        outside_mounts -type d -print0 | LC_ALL=C sort -rz | xargs -0r rmdir --ignore-fail-on-non-empty
    else
        rm -rf --one-file-system "$data"  # This needs no process for each directory.
    fi
}

if [ -d /opt/trimast ]; then
    # Python has added its compiled files.
    find /opt/trimast -xdev \( -path '*/__pycache__/*.pyc' -o -type d -empty \) -delete || true
fi
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
if [ "$1" != purge ]; then exit 0; fi

rm -f /etc/trimast/master.env /etc/trimast/agent.env
if [ -d /etc/trimast ]; then
    rmdir /etc/trimast 2>/dev/null || echo "trimast: kept your files in /etc/trimast"
fi
if [ -e "$data" ]; then delete_data || true; fi
if [ -e "$data" ]; then
    # The next new user would get the uid, and with it these files.
    echo "trimast: kept what is mounted or in use in $data, and the user trimast"
elif getent passwd trimast >/dev/null; then
    userdel trimast || echo "trimast: kept the user trimast"
fi
