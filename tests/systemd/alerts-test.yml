# Tests of packaging/monitoring/alerts.yml, for `promtool test rules`.
rule_files: [../../packaging/monitoring/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'jaco_node_state{job="jaco", node="a", hostname="b", state="down"}', values: 1x10}
      - {series: 'jaco_node_state{job="jaco", node="a", hostname="c", state="draining"}', values: 1x10}
      - {series: 'jaco_node_state{job="shop/web", hostname="forged", state="down"}', values: 1x10}
      - {series: 'jaco_build_info{job="jaco", node="a", version="1"}', values: 1x3000}
      - {series: 'up{job="jaco", node="a"}', values: 1x3000}
      - {series: 'jaco_backup_timestamp_seconds{job="jaco", node="a"}', values: 0x3000}
    promql_expr_test:
      - expr: sum by (alertname, hostname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{alertname="JacoNodeNotReady", hostname="b"}', value: 1}]
      - expr: ALERTS
        eval_time: 47h
      - expr: sum by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 49h30m
        exp_samples: [{labels: '{alertname="JacoBackupOld"}', value: 1}]
  # A cluster that has never made a backup.
  - interval: 1m
    input_series:
      - {series: 'jaco_build_info{job="jaco", node="a", version="1"}', values: 1x70}
      - {series: 'up{job="jaco", node="a"}', values: 1x70}
    promql_expr_test:
      - expr: sum by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples: [{labels: '{alertname="JacoBackupOld"}', value: 1}]
  # Each node reports the same failed backup.
  - interval: 1m
    input_series:
      - {series: 'jaco_backup_failed{job="jaco", node="a", task="volumes", deployment="shop"}', values: 1x10}
      - {series: 'jaco_backup_failed{job="jaco", node="b", task="volumes", deployment="shop"}', values: 1x10}
      - {series: 'jaco_backup_overdue{job="jaco", node="a", task="volumes", deployment="blog"}', values: 1x10}
      - {series: 'jaco_backup_overdue{job="jaco", node="a", task="volumes", deployment="shop"}', values: 0x10}
    promql_expr_test:
      - expr: sum by (alertname, deployment) (ALERTS{alertstate="firing", task="volumes"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="JacoBackupFailed", deployment="shop"}', value: 1}
          - {labels: '{alertname="JacoBackupOverdue", deployment="blog"}', value: 1}
  # Prometheus has restarted while the node that it asks is down.
  - interval: 1m
    promql_expr_test:
      - expr: sum by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{alertname="JacoNoTargets"}', value: 1}]
