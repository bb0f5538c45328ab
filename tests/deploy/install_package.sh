# Runs in a minimal Debian without Python. Installs the package with the command in $1, uses it, and purges it.
# Prints unexpected messages, and what is left.
set -e
cd /dist
sh -c "$1" >/dev/null 2>&1
if command -v python3; then exit 1; fi
/opt/trimast/bin/python3 -c 'import obstore, ssl; assert ssl.create_default_context().get_ca_certs()'
/opt/trimast/bin/python3 -c 'import trimast.stores.aws_profile, trimast.stores.google_account'
# The time zones must be those of the machine, although a dependency has its own.
/opt/trimast/bin/python3 -c 'import sys, zoneinfo; sys.modules["tzdata"] = None; zoneinfo.ZoneInfo("Europe/Berlin")'
install -d -o trimast /var/lib/trimast
cd /var/lib/trimast
export HOME=$PWD
trimast --version 2>&1 >/dev/null
runuser -m -u trimast -- trimast demo >&2
key=$(trimast init --dir $PWD/prod --address 127.0.0.1 | grep -o 'AGE-SECRET-KEY-[A-Z0-9]*')
trimast backup --dir $PWD/prod --out prod.backup >&2
echo $key | trimast backup --check prod.backup >&2
trimast stop --force --dir $PWD/prod >&2
cd /
dpkg --purge trimast >/dev/null
find / -xdev -name '*trimast*' -not -path '/proc/*' -not -path '/dist/*'
grep trimast /etc/passwd /etc/group || true
