# The Debian and RPM packages, which `make dist` builds (deploy/release.py). They contain their own Python, both
# systemd units and the documentation.
name: trimast
arch: ${ARCH}
platform: linux
version: ${VERSION}
section: admin
maintainer: The Trimast developers
description: A cluster manager and job scheduler whose jobs keep running when its leader fails
license: Apache-2.0
umask: 0o022
overrides:
  deb: {depends: ["libc6 (>= 2.28)", libstdc++6, ca-certificates, tzdata, passwd]}
  rpm: {depends: ["glibc >= 2.28", libstdc++, ca-certificates, tzdata, shadow-utils]}
recommends: [passt, podman, containernetworking-plugins]
contents:
  - {src: environment, dst: /opt/trimast, type: tree}
  - {src: /opt/trimast/bin/trimast, dst: /usr/bin/trimast, type: symlink}
  # The bundled Python uses the time zones and the certificate authorities of the machine.
  # Without file_info, nfpm would pack a link to a directory as an empty directory.
  - src: /usr/share/zoneinfo
    dst: /opt/trimast/share/zoneinfo
    type: symlink
    file_info: {mode: 0777, mtime: 2026-01-01T00:00:00Z}
  - {src: /etc/ssl/certs/ca-certificates.crt, dst: /opt/trimast/ssl/cert.pem, type: symlink, packager: deb}
  - src: /etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem
    dst: /opt/trimast/ssl/cert.pem
    type: symlink
    packager: rpm
  - {src: docs, dst: /usr/share/doc/trimast/docs, type: tree}
  - {src: deploy, dst: /usr/share/doc/trimast/deploy, type: tree}
  - {src: LICENSE, dst: /usr/share/doc/trimast/LICENSE}
  - {src: deploy/systemd/trimast-master.service, dst: /usr/lib/systemd/system/trimast-master.service}
  - {src: deploy/systemd/trimast-agent.service, dst: /usr/lib/systemd/system/trimast-agent.service}
  - {dst: /etc/trimast, type: dir, file_info: {mode: 0755}}
  # The Debian package has no configuration files, so that dpkg never asks about one. rpm asks nothing, but it would
  # rename the files of an installed package if they were missing here.
  - src: deploy/packages/unit.env
    dst: /etc/trimast/master.env
    type: config|noreplace
    file_info: {mode: 0600}
    packager: rpm
  - src: deploy/packages/unit.env
    dst: /etc/trimast/agent.env
    type: config|noreplace
    file_info: {mode: 0600}
    packager: rpm
scripts:
  postinstall: deploy/packages/scripts/postinstall.sh
  preremove: deploy/packages/scripts/preremove.sh
  postremove: deploy/packages/scripts/postremove.sh
