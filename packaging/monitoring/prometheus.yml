# Scrapes all nodes of a cluster, and all replicas with the label jaco.io/metrics-port. See docs/guides/monitoring.md.
# Beside this file are the token of a viewer (jaco.token), the cluster's ca.crt (jaco-ca.crt), and alerts.yml.
rule_files: [alerts.yml]
scrape_configs:
  - job_name: jaco
    scheme: https
    scrape_interval: 15s
    # For each target, so that no workload fills Prometheus. A node has about 30 samples for each route.
    sample_limit: 100000
    authorization: {type: Bearer, credentials_file: jaco.token}
    tls_config: {ca_file: jaco-ca.crt}
    http_sd_configs:
      # The address of any node. Prometheus keeps the last list while that node is away, but not over its own restart.
      # So repeat this entry for a second node; a target that both name is scraped once.
      - url: https://192.0.2.1:7000/discovery
        refresh_interval: 15s
        authorization: {type: Bearer, credentials_file: jaco.token}
        tls_config: {ca_file: jaco-ca.crt}
