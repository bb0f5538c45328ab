#cloud-config
# Makes a Debian machine a master or an agent of a Trimast cluster; see docs/templates.md.
# Replace the four words between at signs. The template decides what the machine becomes.
write_files:
  - path: /etc/trimast/template
    permissions: "0600"
    content: |
      @TEMPLATE@

  - path: /usr/local/sbin/trimast-install
    permissions: "0700"
    content: |
      #!/bin/sh
      set -eu
      url='@PACKAGE_URL@'
      sha256='@PACKAGE_SHA256@'
      package=/var/cache/trimast.deb

      if dpkg-query --show --showformat '${db:Status-Status}' trimast | grep -qx installed; then
          exit 0
      fi
      curl --fail --location --no-progress-meter --speed-time 30 --output "$package" "$url"
      echo "$sha256  $package" | sha256sum --check
      export DEBIAN_FRONTEND=noninteractive
      # A reboot may have interrupted dpkg.
      dpkg --configure --pending
      apt-get update
      apt-get install --yes --reinstall "$package"
      rm "$package"

  # cloud-init would try only once. This unit retries, also after a reboot, until the machine has joined.
  - path: /etc/systemd/system/trimast-join.service
    content: |
      [Unit]
      Description=Install Trimast and join the cluster
      ConditionPathExists=/etc/trimast/template
      Wants=network-online.target
      After=network-online.target
      StartLimitIntervalSec=0

      [Service]
      Type=exec
      User=root
      ExecStart=sh -ec 'trimast-install; trimast join /etc/trimast/template @JOIN_OPTIONS@; sync --file-system /etc; rm /etc/trimast/template'
      SyslogIdentifier=trimast-join
      Restart=on-failure
      RestartSec=5

      [Install]
      WantedBy=multi-user.target

runcmd:
  - systemctl enable --now trimast-join
  - sync --file-system /etc
