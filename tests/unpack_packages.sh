#!/bin/sh
# Unpacks packages of another Debian release into a directory. It installs nothing, and needs no root.
#
#   tests/unpack_packages.sh DIRECTORY RELEASE PACKAGE...
set -eu
directory=$(realpath -m "$1")
release=$2
shift 2

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial "$directory"
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)
: "${mirror:?apt knows no mirror of Debian; run apt-get update}"
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $release main" >sources.list

private_apt() {
    apt-get -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- \
        -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work" -o APT::Sandbox::User="$(id -un)" "$@"
}
private_apt update
private_apt download "$@"
for package in *.deb; do
    dpkg-deb --extract "$package" "$directory"
done
