#cloud-config
# Makes a Debian machine a master or an agent of a Trimast cluster; see docs/guides/templates.md.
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

      is_installed() {
          dpkg-query --show --showformat '${db:Status-Status}' "$1" | grep -qx installed
      }

      missing=
      if ! is_installed nftables; then
          missing=nftables
      fi
      if ! is_installed trimast; then
          curl --fail --location --no-progress-meter --speed-time 30 --output "$package" "$url"
          echo "$sha256  $package" | sha256sum --check
          missing="$missing $package"
      fi
      if [ -z "$missing" ]; then
          exit 0
      fi
      export DEBIAN_FRONTEND=noninteractive
      # A reboot may have interrupted dpkg.
      dpkg --configure --pending
      apt-get update
      apt-get install --yes --reinstall $missing
      rm -f "$package"

  # The metadata service serves this file, with the template, to every process that asks.
  - path: /etc/trimast/metadata-block.nft
    content: |
      # These two lines let the file be loaded again.
      table inet trimast_metadata
      delete table inet trimast_metadata

      table inet trimast_metadata {
          chain block {
              # Some clouds serve DNS at the same addresses.
              tcp dport 53 return
              # Most clouds, Azure's WireServer, and Alibaba.
              meta l4proto tcp ip daddr { 169.254.0.0/16, 168.63.129.16, 100.100.100.200 } reject with tcp reset
              # AWS, Google, OpenStack, Oracle, and Scaleway.
              meta l4proto tcp ip6 daddr { fd00:ec2::254, fd20:ce::254, fe80::a9fe:a9fe, fd00:c1::a9fe:a9fe, fd00:42::42 } reject with tcp reset
          }
          # Processes, and containers in the machine's network. Root and system accounts are exempt.
          chain output {
              type filter hook output priority filter
              meta skuid >= 1000 jump block
          }
          # Containers with a network of their own.
          chain forward {
              type filter hook forward priority filter
              jump block
          }
      }

  # The agent does not start without these rules.
  - path: /etc/systemd/system/trimast-metadata-block.service
    content: |
      [Unit]
      Description=Keep the tasks of Trimast from the metadata service
      # nftables.service deletes all rules when it starts or reloads.
      After=nftables.service
      ReloadPropagatedFrom=nftables.service
      Before=trimast-agent.service

      [Service]
      Type=oneshot
      RemainAfterExit=yes
      ExecStart=nft --file /etc/trimast/metadata-block.nft
      ExecReload=nft --file /etc/trimast/metadata-block.nft

      [Install]
      RequiredBy=trimast-agent.service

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
  - systemctl enable trimast-metadata-block
  - systemctl enable --now trimast-join
  - sync --file-system /etc
