# As ../prometheus/prometheus.yml, for masters and agents with certificates.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - rules.yml

alerting:
  alertmanagers:
    - static_configs:
        - targets: [alertmanager:9093]

scrape_configs:
  - job_name: trimast
    scheme: https
    tls_config:
      ca_file: /etc/trimast/ca.pem
      cert_file: /etc/trimast/cert.pem
      key_file: /etc/trimast/key.pem
      server_name: member.trimast
    file_sd_configs:
      - files:
          - targets/*.json
