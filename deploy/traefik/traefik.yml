# Traefik finds all services of the cluster at a master, which answers as Nomad does. See docs/services.md.
entryPoints:
  http:
    address: ":80"
providers:
  providersThrottleDuration: 100ms
  nomad:
    refreshInterval: 1s
    endpoint:
      address: http://10.0.0.1:5050
global:
  checkNewVersion: false
