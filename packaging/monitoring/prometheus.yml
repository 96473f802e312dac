# Scrapes all cluster nodes, and all replicas with the label jaco.io/metrics-port. See docs/guides/monitoring.md.
# Expects these files in the same directory: a viewer token (jaco.token), the cluster's ca.crt (jaco-ca.crt), and
# alerts.yml.
rule_files: [alerts.yml]
scrape_configs:
  - job_name: jaco
    scheme: https
    scrape_interval: 15s
    # Per-target limit, so that no workload can flood Prometheus. A node exports about 30 samples per route.
    sample_limit: 100000
    authorization: {type: Bearer, credentials_file: jaco.token}
    tls_config: {ca_file: jaco-ca.crt}
    http_sd_configs:
      # The address of any node. Prometheus caches the target list while that node is down, but not across its own
      # restart, so repeat this entry for a second node. A target that both nodes list is scraped once.
      - url: https://192.0.2.1:7000/discovery
        refresh_interval: 15s
        authorization: {type: Bearer, credentials_file: jaco.token}
        tls_config: {ca_file: jaco-ca.crt}
