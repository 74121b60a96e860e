# Scrapes the three nodes of deploy/compose/three or docs/cluster/cluster.sh.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml

scrape_configs:
  - job_name: mortarmq
    static_configs:
      - targets: ["127.0.0.1:7191", "127.0.0.1:7192", "127.0.0.1:7193"]
    # With users_file, the token of a user with "monitor": true:
    # authorization: {credentials_file: monitor.token}
    # With tls_cert_file:
    # scheme: https
    # tls_config: {ca_file: ca.crt}
