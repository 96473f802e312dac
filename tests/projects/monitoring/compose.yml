# Dashboards from files, a time series database, and an exporter on each node.
services:
  dashboards:
    <<: &busybox { image: "jaco.test/web:1", pull_policy: never }
    volumes: [./provisioning:/provisioning:ro]
    deploy: { replicas: 3, placement: { max_replicas_per_node: 2 } }
  series:
    <<: *busybox
    environment: [ROUND]
    volumes: [./scrape.yml:/scrape.yml, series:/data]
  exporter:
    <<: *busybox
    volumes: [/proc:/host/proc:ro]
    deploy: { mode: global }
volumes: { series: }
