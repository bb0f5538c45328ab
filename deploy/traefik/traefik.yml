# Traefik finds all services of the cluster at a master, which answers as Nomad does. See docs/guides/services.md.
#
# Masters from `trimast init` require a certificate. As the user that runs Traefik, log in as a viewer and keep
# `trimast proxy --port 5050` running. In a cluster without certificates, you can name a master instead.
entryPoints:
  http:
    address: ":80"
providers:
  providersThrottleDuration: 100ms
  nomad:
    refreshInterval: 1s
    endpoint:
      address: http://127.0.0.1:5050
global:
  checkNewVersion: false
