# Prometheus alerting rules. They select job="jaco", so that a workload cannot trigger them by exporting metrics with
# the same names.
groups:
  - name: jaco
    rules:
      - alert: JacoNodeNotScraped
        expr: up{job="jaco"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.node }} cannot be scraped'
          description: 'Run `jaco node list`, and `journalctl -u jaco` on that node.'
      - alert: JacoNoTargets
        expr: absent(up{job="jaco"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'Prometheus has discovered no nodes, so no other alert can fire'
          description: 'Check the address and the token under http_sd_configs.'
      - alert: JacoNodeNotReady
        expr: max by (hostname, state) (jaco_node_state{job="jaco", state!~"ready|draining"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.hostname }} is {{ $labels.state }}'
          description: '`jaco cluster status` shows the reason.'
      - alert: JacoNoMajority
        expr: jaco_raft_has_majority{job="jaco"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.node }} has no quorum, so nothing can change or fail over'
          description: 'Bring the missing nodes back online, or see docs/guides/recovery.md.'
      - alert: JacoDeploymentPending
        expr: max by (deployment) (jaco_deployment_active{job="jaco"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.deployment }} is missing replicas'
          description: 'Run `jaco status {{ $labels.deployment }}`.'
      - alert: JacoReleaseAborted
        expr: max by (deployment) (jaco_deployment_aborted{job="jaco"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'The last update of {{ $labels.deployment }} was aborted'
          description: 'Run `jaco rollout status {{ $labels.deployment }}`.'
      - alert: JacoRouteFailing
        expr: sum by (route) (rate(jaco_route_requests_total{job="jaco", class="5xx"}[5m])) / sum by (route) (rate(jaco_route_requests_total{job="jaco"}[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'More than 5% of requests to {{ $labels.route }} are failing'
          description: 'Run `jaco status`, and check the logs of the service behind the route.'
      - alert: JacoCertificateOverdue
        expr: max by (domain) (jaco_certificate_overdue{job="jaco"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'The certificate for {{ $labels.domain }} was not renewed in time'
          description: '`jaco certificate list` shows the reason.'
      - alert: JacoStoreAlmostFull
        expr: max(jaco_store_bytes{job="jaco"} / jaco_store_quota_bytes{job="jaco"}) > 0.8
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The cluster state is close to its size quota'
          description: 'Delete deployments, or raise `store_quota`.'
      - alert: JacoNodeMemoryHigh
        expr: jaco_node_memory_bytes{job="jaco"} / jaco_node_memory_limit_bytes{job="jaco"} > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.node }} is low on memory'
          description: '`jaco top` shows what is using the memory.'
      - alert: JacoVersionsMixed
        expr: count(count by (version) (jaco_build_info{job="jaco"})) > 1
        for: 24h
        labels: {severity: warning}
        annotations:
          summary: 'The nodes have run different versions for a day'
          description: 'Finish the upgrade with `jaco cluster upgrade`.'
      - alert: JacoBackupOld
        expr: time() - max(jaco_backup_timestamp_seconds{job="jaco"}) > 2 * 86400 or (count(jaco_build_info{job="jaco"}) unless count(jaco_backup_timestamp_seconds{job="jaco"}))
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'The cluster has no backup from the last two days'
          description: 'Run `jaco backup status`. For backup sets, run `jaco backup schedule` on the node that creates them.'
      - alert: JacoBackupFailed
        expr: max by (task, deployment) (jaco_backup_failed{job="jaco"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Backup task {{ $labels.task }} {{ $labels.deployment }} failed'
          description: '`jaco backup status` shows the reason.'
      - alert: JacoBackupOverdue
        expr: max by (task, deployment) (jaco_backup_overdue{job="jaco"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Backup task {{ $labels.task }} {{ $labels.deployment }} is overdue'
          description: 'See `jaco backup status`.'
